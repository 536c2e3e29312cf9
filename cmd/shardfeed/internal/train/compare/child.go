package compare

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"
)

// SubprocessTrainer returns a function for Comparison.Train that runs the train command with args in a child process.
// The child does not outlive the current process.
func SubprocessTrainer(args []string) func(context.Context, Entry, io.Writer) error {
	return func(ctx context.Context, e Entry, stdout io.Writer) error {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		args := slices.Concat([]string{"train"}, args, []string{
			"--compare=", "--out=", "--json", fmt.Sprintf("--nproc=%d", e.Ranks), fmt.Sprintf("--syncbn=%t", e.SyncBN),
		})
		cmd := exec.CommandContext(ctx, self, args...)
		cmd.Stdout, cmd.Stderr = stdout, os.Stderr
		cmd.Cancel = func() error {
			if runtime.GOOS == "windows" { // it cannot send SIGTERM
				return cmd.Process.Kill()
			}
			return cmd.Process.Signal(syscall.SIGTERM)
		}
		cmd.WaitDelay = 10 * time.Second // the ranks have no checkpoint to save, so they need no longer to exit
		cmd.SysProcAttr = dieWithParent()
		runtime.LockOSThread() // the child dies with the thread that started it
		defer runtime.UnlockOSThread()
		err = cmd.Run()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
}
