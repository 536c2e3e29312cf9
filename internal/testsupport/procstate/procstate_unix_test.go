//go:build unix

package procstate

import (
	"os/exec"
	"testing"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

func TestHasExitedBeforeAndAfterReaping(t *testing.T) {
	cmd := exec.Command("cat")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Skip(err)
	}
	pid := cmd.Process.Pid
	if HasExited(pid) {
		t.Error("HasExited = true for a process that is waiting for input")
	}
	stdin.Close()
	for deadline := time.Now().Add(timeouts.Hang); !HasExited(pid); <-time.After(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("HasExited = false for a zombie")
		}
	}
	if err := cmd.Wait(); err != nil || !HasExited(pid) {
		t.Errorf("Wait = %v and HasExited = %t, want nil and true", err, HasExited(pid))
	}
}
