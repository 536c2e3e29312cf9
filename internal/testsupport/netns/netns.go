// Package netns keeps the listeners of a test out of the reach of other machines. It is for
// programs that listen on all interfaces and can't be told otherwise, such as mpirun and srun.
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

// Private reports whether loopback is the only network of this process. A top-level test
// begins with it:
//
//	if !netns.Private(t) {
//		return
//	}
//
// If there is another network, Private runs the test in a new process, which has a network
// namespace of its own. It gives t the result of that run, and returns false. If the system allows
// no namespace, it skips the test.
func Private(t *testing.T) bool {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		if err := startLoopback(); err != nil {
			t.Skip("this test listens on all interfaces, and loopback cannot be enabled in its network namespace:", err)
		}
		return true
	}
	if onlyLoopback() {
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
	// Without the prefix, go test -json would take these lines for its own.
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
// It adds a second address. If 127.0.0.1 is the only one, glibc takes IPv4 for unconfigured, and
// resolves no name for Slurm. That address needs a subnet of its own: otherwise connections to it
// come from 127.0.0.1, and OpenMPI refuses them.
func startLoopback() error {
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader("link set lo up\naddress add 127.255.0.1/32 dev lo\n")
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func onlyLoopback() bool {
	all, err := net.Interfaces()
	return err == nil && !slices.ContainsFunc(all, func(i net.Interface) bool {
		return i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0
	})
}
