// Package netns runs a test in a private network namespace, so that other machines cannot reach its listeners. It is
// for programs that always listen on all interfaces, such as mpirun and srun.
package netns

import (
	"bytes"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// childVariable is set in the process that Private starts.
const childVariable = "SHARDFEED_TEST_NETNS"

// Private reports whether loopback is this process's only network. Call it at the start of a top-level test:
//
//	if !netns.Private(t) {
//		return
//	}
//
// If there is another network, Private reruns the test in a child process with a new network namespace, reports the
// result to t, and returns false. It skips the test if a namespace cannot be created.
func Private(t *testing.T) bool {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		if err := startLoopback(); err != nil {
			t.Skip("this test listens on all interfaces, and loopback cannot be enabled in its network namespace:", err)
		}
		return true
	}
	if hasOnlyLoopback() {
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+regexp.QuoteMeta(t.Name())+"$",
		fmt.Sprint("-test.short=", testing.Short()), fmt.Sprint("-test.timeout=", flag.Lookup("test.timeout").Value))
	cmd.Env = append(os.Environ(), childVariable+"=1")
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := startInNamespace(cmd); err != nil {
		t.Skip("this test listens on all interfaces, and a private network namespace cannot be created:", err)
	}
	err := cmd.Wait()
	// Without the prefix, go test -json would parse these lines as results of this process.
	log := bytes.ReplaceAll(append([]byte("\n"), out.Bytes()...), []byte("\n"), []byte("\n| "))
	switch {
	case err == nil && bytes.Contains(log, []byte("| --- PASS: "+t.Name()+" (")):
		t.Logf("%s", log)
	case err == nil && bytes.Contains(log, []byte("| --- SKIP: "+t.Name()+" (")):
		t.Skipf("%s", log)
	default:
		t.Errorf("the test failed in its network namespace: %v%s", err, log)
	}
	return false
}

// startLoopback brings up the loopback interface, which is down in a new namespace.
//
// It also adds a second address, because with only 127.0.0.1, glibc considers IPv4 unconfigured and Slurm's name
// lookups fail. The address must be in a separate subnet: otherwise connections to it originate from 127.0.0.1, and
// OpenMPI rejects them.
func startLoopback() error {
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader("link set lo up\naddress add 127.255.0.1/32 dev lo\n")
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func hasOnlyLoopback() bool {
	all, err := net.Interfaces()
	return err == nil && !slices.ContainsFunc(all, func(i net.Interface) bool {
		return i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0
	})
}
