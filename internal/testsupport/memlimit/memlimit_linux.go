package memlimit

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

const childVariable = "IS_MEMORY_TEST_CHILD"

// RunInChild runs the test t in a new process, because the heap that other tests leave behind would have space for
// large inputs. It returns true once that process has ended, and false in the new process.
func RunInChild(t *testing.T) (hasRun bool) {
	if os.Getenv(childVariable) != "" {
		return false
	}
	Set(t, 1<<30)()
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	// Each new thread takes address space for its stack and for an arena of the C library, at an unpredictable time.
	child.Env = append(os.Environ(), childVariable+"=1", "GOMAXPROCS=2", "MALLOC_ARENA_MAX=1")
	if output, err := child.CombinedOutput(); err != nil || !strings.Contains(string(output), "--- PASS") {
		t.Fatalf("%v: %s", err, output)
	}
	return true
}

// Set lowers ulimit -v to extra bytes more than the process uses, until restore is called.
func Set(t *testing.T, extra uint64) (restore func()) {
	var pages uint64
	var old, got syscall.Rlimit
	sizes, readErr := os.ReadFile("/proc/self/statm")
	_, err := fmt.Sscan(string(sizes), &pages)
	if err := errors.Join(readErr, err, syscall.Getrlimit(syscall.RLIMIT_AS, &old)); err != nil {
		t.Fatal(err)
	}
	lower := syscall.Rlimit{Cur: pages*uint64(os.Getpagesize()) + extra, Max: old.Max}
	if syscall.Setrlimit(syscall.RLIMIT_AS, &lower) != nil || syscall.Getrlimit(syscall.RLIMIT_AS, &got) != nil || got != lower {
		t.Skip("cannot set ulimit -v, as in an emulator")
	}
	return func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_AS, &old); err != nil {
			t.Fatal(err)
		}
	}
}
