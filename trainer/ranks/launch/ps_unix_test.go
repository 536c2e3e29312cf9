//go:build unix

package launch

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/procstate"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

// These helpers inspect processes with ps(1), because macOS has no /proc.

// testBinary is the path of the running test binary.
var testBinary = func() string {
	path, err := os.Executable()
	if err != nil {
		panic(err)
	}
	return path
}()

// psColumn returns one column of ps's output for a process, or "" if the process does not exist.
func psColumn(pid int, column string) string {
	out, err := exec.Command("ps", "-o", column+"=", "-p", strconv.Itoa(pid)).Output()
	if _, isMissing := err.(*exec.Error); isMissing {
		panic(err)
	}
	return strings.TrimSpace(string(out))
}

// waitForExit waits for a process to exit, and reports whether it did.
func waitForExit(pid int) bool {
	for deadline := time.Now().Add(timeouts.Hang / 2); time.Now().Before(deadline); <-time.After(5 * time.Millisecond) {
		if procstate.HasExited(pid) {
			return true
		}
	}
	return false
}

func parentPID(t *testing.T, pid int) int {
	t.Helper()
	parent, err := strconv.Atoi(psColumn(pid, "ppid"))
	if err != nil {
		t.Fatalf("process %d has no parent: %v", pid, err)
	}
	return parent
}

// findChildren returns the pids of parent's child processes whose argv[0] is name.
func findChildren(t *testing.T, parent int, name string) (pids []int) {
	t.Helper()
	out, err := exec.Command("pgrep", "-P", strconv.Itoa(parent)).Output()
	if _, isMissing := err.(*exec.Error); isMissing { // pgrep also fails if there are no children
		t.Fatal(err)
	}
	for field := range strings.FieldsSeq(string(out)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			t.Fatal(err)
		}
		if program, _, _ := strings.Cut(psColumn(pid, "command"), " "); program == name {
			pids = append(pids, pid)
		}
	}
	return pids
}
