package bench

import (
	"context"
	"io"
	"os"
	"os/exec"
	"time"
)

// A child is a process that a measure starts: a rank, or another system. Set the first group of fields,
// and call start. The process is stopped when the context of start ends.
type child struct {
	args   []string  // the program and its arguments
	env    []string  // added to the environment of this process
	stdout io.Writer // nil discards the output
	stderr io.Writer // nil means os.Stderr
	// stopSignal is the signal that stops the process. nil means SIGKILL.
	stopSignal os.Signal
	// waitDelay is as in exec.Cmd. It limits the wait for a process that ignores stopSignal, and for
	// descendants that keep stdout open. 0 means no limit.
	waitDelay time.Duration
	// family, if not nil, gets the process as a member.
	family *family

	// start sets these.
	stdin  io.WriteCloser
	cancel context.CancelFunc
	ended  chan struct{} // is closed when the process has ended, and its output is written

	// These are valid after ended is closed.
	state   *os.ProcessState
	err     error // of exec.Cmd.Wait
	stopped bool  // whether it was told to end, by stop or by its context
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
	if c.family != nil {
		c.family.add(cmd.Process.Pid)
	}
	c.ended = make(chan struct{})
	go func() {
		c.err = cmd.Wait()
		c.state = cmd.ProcessState
		c.stopped = ctx.Err() != nil
		c.cancel()
		close(c.ended)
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
	if c.stopSignal != nil {
		cmd.Cancel = func() error { return cmd.Process.Signal(c.stopSignal) }
	}
	cmd.WaitDelay = c.waitDelay
	return cmd
}

// wait waits until the process has ended. It returns nil if the exit status is 0.
func (c *child) wait() error {
	<-c.ended
	return c.err
}

// stop sends the stop signal, and waits until the process has ended.
func (c *child) stop() {
	if c.family != nil {
		c.family.members() // finds its descendants while they still have a parent
	}
	c.cancel()
	<-c.ended
}
