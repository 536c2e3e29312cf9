//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// roleEnv is the environment variable that selects whether a subprocess of the test binary serves the file system or
// runs the tests.
const roleEnv = "SLOWFS_TEST_ROLE"

// namespaceErr is the error from creating a private mount namespace, or nil if that succeeded.
var namespaceErr error

// TestMain runs the tests in a mount namespace, so that a crash leaves nothing mounted.
func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "server":
		main()
		return
	case "":
		cmd := testBinaryCommand("reader", os.Args[1:]...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		if os.Getuid() != 0 {
			cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
			cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
			cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
		}
		if namespaceErr = cmd.Start(); namespaceErr == nil {
			cmd.Wait()
			os.Exit(cmd.ProcessState.ExitCode())
		}
	}
	m.Run()
}

// testBinaryCommand returns a command that reruns the test binary in the given role. It sets GOMAXPROCS=2, so that
// code that issues only one request per core fails the concurrency checks on any machine.
func testBinaryCommand(role string, args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role, "GOMAXPROCS=2", "SHARDFEED_MAX_REQUESTS=")
	return cmd
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A testMount is a FUSE mount that starts with a cold cache. The test controls its server process through a pair of
// JSON pipes.
type testMount struct {
	dir       string
	input     *json.Encoder
	responses *json.Decoder
}

// mount exposes folder through a FUSE file system with the given latency. The server runs in a subprocess to avoid a
// deadlock: a page fault would block the garbage collector, which would in turn block the goroutine that serves the
// fault.
func mount(t *testing.T, folder string, latency time.Duration, flags ...string) testMount {
	t.Helper()
	if namespaceErr != nil {
		t.Skipf("no mount namespace: %v", namespaceErr)
	}
	dir := t.TempDir()
	cmd := testBinaryCommand("server", append(flags, "-latency", latency.String(), folder, dir)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	v := testMount{dir, json.NewEncoder(stdin), json.NewDecoder(stdout)}
	if err := v.responses.Decode(new(counts)); err != nil {
		cmd.Wait()
		if strings.HasPrefix(stderr.String(), "cannot create FUSE mount") {
			t.Skip(&stderr)
		}
		t.Fatalf("the server didn't start: %v\n%s", err, &stderr)
	}
	t.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the server: %v\n%s", err, &stderr)
		}
	})
	return v
}

// injectFailure asks the file system server to simulate f, and returns the request counts in the server's response.
func (v testMount) injectFailure(t *testing.T, f failure) (c counts) {
	t.Helper()
	must(t, v.input.Encode(f))
	must(t, v.responses.Decode(&c))
	return c
}

// readAndResetCounts returns the server's request counters and resets them to zero.
func (v testMount) readAndResetCounts(t *testing.T) counts {
	t.Helper()
	c := v.injectFailure(t, failure{})
	t.Logf("%+v", c)
	return c
}

func TestHardLinksAreReadAsSeparateFiles(t *testing.T) {
	const files = 8
	folder := t.TempDir()
	original := filepath.Join(folder, "original")
	page := strings.Repeat("x", os.Getpagesize())
	must(t, os.WriteFile(original, []byte(page), 0o666))
	for i := range files {
		must(t, os.Link(original, filepath.Join(folder, fmt.Sprint(i))))
	}
	v := mount(t, folder, time.Millisecond, "-limit=2")
	var group sync.WaitGroup
	for i := range files {
		group.Go(func() {
			if got, err := os.ReadFile(filepath.Join(v.dir, fmt.Sprint(i))); string(got) != page {
				t.Errorf("file %d differs: %v", i, err)
			}
		})
	}
	group.Wait()
	if c := v.readAndResetCounts(t); c.Reads.Total != files || c.Bytes != files*len(page) {
		t.Errorf("want %d reads of a page", files)
	}
	if v.readAndResetCounts(t) != (counts{}) {
		t.Error("the counters were not reset")
	}
}
