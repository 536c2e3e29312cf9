package suite

import (
	"context"
	"io"
	"os"
	"os/exec"
	"runtime"
	"time"
)

// A child is a subprocess of a benchmark: either a rank or a baseline system, such as PyTorch. To use it, set the
// first group of fields and call start. Canceling the context passed to start stops the process.
type child struct {
	args   []string  // the program and its arguments
	env    []string  // variables to add to the inherited environment
	stdout io.Writer // nil discards the output
	stderr io.Writer // nil means os.Stderr
	// stopSignal is the signal that stops the process. nil means SIGKILL. Windows always kills the process.
	stopSignal os.Signal
	// waitDelay is as in exec.Cmd. It limits the wait for a process that ignores stopSignal, and for
	// descendants that keep stdout open. 0 means no limit.
	waitDelay time.Duration
	// tree, if not nil, tracks the resource usage of the process and its descendants.
	tree *processTree

	// These fields are set by start.
	stdin  io.WriteCloser
	cancel context.CancelFunc
	done   chan struct{} // closed once the process has exited and its output has been copied

	// These fields are valid once done is closed.
	state      *os.ProcessState
	err        error // result of exec.Cmd.Wait
	wasStopped bool  // whether stop was called or the context was canceled before the exit
}

// start starts the process. If that fails, no other method may be called.
func (c *child) start(ctx context.Context) (err error) {
	ctx, c.cancel = context.WithCancel(ctx)
	cmd := c.command(ctx)
	c.stdin, err = cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		c.cancel()
		return err
	}
	if c.tree != nil {
		c.tree.add(cmd.Process.Pid)
	}
	c.done = make(chan struct{})
	go func() {
		c.err = cmd.Wait()
		c.state = cmd.ProcessState
		c.wasStopped = ctx.Err() != nil
		c.cancel()
		close(c.done)
	}()
	return nil
}

func (c *child) command(ctx context.Context) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.args[0], c.args[1:]...)
	cmd.Env = append(os.Environ(), c.env...)
	cmd.Stdout = c.stdout
	cmd.Stderr = c.stderr
	if c.stderr == nil {
		cmd.Stderr = os.Stderr
	}
	if c.stopSignal != nil && runtime.GOOS != "windows" {
		cmd.Cancel = func() error { return cmd.Process.Signal(c.stopSignal) }
	}
	cmd.WaitDelay = c.waitDelay
	return cmd
}

// wait waits for the process to exit. It returns nil if the exit status is 0.
func (c *child) wait() error {
	<-c.done
	return c.err
}

// stop sends the stop signal and waits for the process to exit.
func (c *child) stop() {
	if c.tree != nil {
		c.tree.scan() // register the descendants before they are orphaned
	}
	c.cancel()
	<-c.done
}
