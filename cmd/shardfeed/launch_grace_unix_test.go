//go:build unix

package main

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// After a signal, launch waits for a rank that doesn't exit, even if SIGTERM is repeated. Ctrl-C ends the wait.
func TestSecondInterruptEndsGracePeriod(t *testing.T) {
	t.Parallel()
	const script = `trap 'echo asked' INT TERM; trap 'echo alive' USR1; echo ready; while :; do sleep 0.01; done`
	for _, first := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		cmd := exec.Command("shardfeed", "launch", "--nproc", "1", "--", "sh", "-c", script)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		stdout := stdoutScanner(t, cmd)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Process.Kill()
		for _, step := range []struct {
			line string
			next []os.Signal
		}{
			{"ready", []os.Signal{first}},
			{"asked", []os.Signal{syscall.SIGTERM, syscall.SIGUSR1}},
			{"alive", []os.Signal{os.Interrupt}},
		} {
			if !stdout.Scan() || stdout.Text() != step.line {
				t.Fatalf("after %v, the rank printed %q, want %q", first, stdout.Text(), step.line)
			}
			for _, s := range step.next {
				cmd.Process.Signal(s)
			}
		}
		cmd.Wait()
		const want = "killed rank 0 on request, before the grace period of 30s (--grace) had ended"
		if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(stderr.String(), want) {
			t.Errorf("after %v: %v and %q, want exit status 1 and %q", first, cmd.ProcessState, stderr.String(), want)
		}
	}
}
