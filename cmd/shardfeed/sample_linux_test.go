//go:build !race

package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Shuffling a billion samples takes at most 50 MiB, because the permutation is computed on demand. The test reads
// peak memory from /proc, since the rusage of an exited process includes its parent's memory.
func TestSampleMemoryIsBounded(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("shardfeed", "sample", "--n", "1000000000", "--world", "8", "--rank", "3", "--skip", "100000000")
	stdout := stdoutScanner(t, cmd)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	if !stdout.Scan() {
		t.Fatal("sample printed no output")
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(status), "VmHWM:")
	var kib int
	if _, err := fmt.Sscan(text, &kib); err != nil || kib > 50<<10 {
		t.Errorf("%d KiB of memory (%v), want at most 50 MiB", kib, err)
	}
}
