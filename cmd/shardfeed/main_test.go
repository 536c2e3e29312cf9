package main

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/shardfeed/shardfeed/internal/testsupport/testcache"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

// TestMain lets the test binary act as the shardfeed command, so that tests can run it as a subprocess.
//
// Process startup dominates the test time, especially under the race detector. Test files are therefore tagged !race
// if other tests already cover the concurrent code that they run.
func TestMain(m *testing.M) {
	launch.Init()
	testscript.Main(suite{m}, map[string]func(){
		"shardfeed": func() { os.Exit(run(os.Args[1:], failpointFromEnv())) },
		"rank":      rankMain,
		"lasting":   func() { <-time.After(time.Minute) },
	})
}

// suite wraps testing.M to set up the environment for subprocesses before the tests run.
type suite struct{ *testing.M }

func (s suite) Run() int {
	// By default, a process built with -race sleeps for a second before it exits.
	os.Setenv("GORACE", "atexit_sleep_ms=10 "+os.Getenv("GORACE"))
	os.Setenv("GOGC", "400")                                         // avoids a garbage collection during process startup
	flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))) // most tests just wait for subprocesses
	return testcache.Run(s.M)
}

// rankMain is the entry point of a helper program for the launch tests. It prints its rank, and exits with status 3
// if that rank is listed in its arguments.
func rankMain() {
	fmt.Printf("rank %s of %s, arguments %q\n", os.Getenv("RANK"), os.Getenv("WORLD_SIZE"), os.Args[1:])
	for _, failing := range os.Args[1:] {
		if failing == os.Getenv("RANK") {
			os.Exit(3)
		}
	}
}

// Control characters in file names are escaped in error messages.
func TestErrorsEscapeControlCharacters(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "\x1b[2J\u202egood")
	if err := os.WriteFile(name, nil, 0o666); err != nil {
		t.Skip(err) // the file system may not allow the name
	}
	for _, args := range [][]string{
		{"verify", name},
		{"train", "--data", name, "--nproc", "1"},
		{"convert", "--images", name, "--labels", name, "--out", name},
		{"launch", "--log-dir", name, "--", "rank"},
	} {
		out, err := exec.Command("shardfeed", args...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), `\x1b[2J\u202egood`) || strings.ContainsAny(string(out), "\x1b\u202e") {
			t.Errorf("shardfeed %q: error %v, output %q; want a failure with the file name escaped", args, err, out)
		}
	}
}

// runShardfeed runs the shardfeed command with args and the extra environment variables in env. It returns the output
// and exit status.
func runShardfeed(t *testing.T, env []string, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	cmd := exec.Command("shardfeed", args...)
	cmd.Env = append(os.Environ(), env...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// stdoutScanner returns a line scanner for the standard output of cmd.
func stdoutScanner(t *testing.T, cmd *exec.Cmd) *bufio.Scanner {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	return bufio.NewScanner(out)
}

// mustRun runs the shardfeed command and returns its combined output. It fails the test if the command fails.
func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command("shardfeed", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("shardfeed %q: %v\n%s", args, err, out)
	}
	return string(out)
}
