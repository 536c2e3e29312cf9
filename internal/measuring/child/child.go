// Package child starts and stops the subprocesses of benchmarks.
package child

import (
	"context"
	"io"
	"os"
	"os/exec"
	"runtime"
	"time"
)

// A Process is a subprocess of a benchmark: either a rank or a baseline system, such as PyTorch. To use it, set the
// first group of fields and call Start. Canceling the context passed to Start stops the process.
type Process struct {
	Args   []string  // the program and its arguments
	Env    []string  // variables to add to the inherited environment
	Stdout io.Writer // nil discards the output
	Stderr io.Writer // nil means os.Stderr
	// StopSignal is the signal that stops the process. nil means SIGKILL. Windows always kills the process.
	StopSignal os.Signal
	// WaitDelay is as in exec.Cmd. It limits the wait for a process that ignores StopSignal, and for
	// descendants that keep stdout open. 0 means no limit.
	WaitDelay time.Duration

	// These fields are set by Start.
	PID    int
	Stdin  io.WriteCloser
	cancel context.CancelFunc
	Done   chan struct{} // closed once the process has exited and its output has been copied

	// These fields are valid once Done is closed.
	State      *os.ProcessState
	err        error // result of exec.Cmd.Wait
	WasStopped bool  // whether Stop was called or the context was canceled before the exit
}

// Start starts the process. If that fails, no other method may be called.
func (p *Process) Start(ctx context.Context) (err error) {
	ctx, p.cancel = context.WithCancel(ctx)
	cmd := p.command(ctx)
	p.Stdin, err = cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		p.cancel()
		return err
	}
	p.PID = cmd.Process.Pid
	p.Done = make(chan struct{})
	go func() {
		p.err = cmd.Wait()
		p.State = cmd.ProcessState
		p.WasStopped = ctx.Err() != nil
		p.cancel()
		close(p.Done)
	}()
	return nil
}

func (p *Process) command(ctx context.Context) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.Args[0], p.Args[1:]...)
	cmd.Env = append(os.Environ(), p.Env...)
	cmd.Stdout = p.Stdout
	cmd.Stderr = p.Stderr
	if p.Stderr == nil {
		cmd.Stderr = os.Stderr
	}
	if p.StopSignal != nil && runtime.GOOS != "windows" {
		cmd.Cancel = func() error { return cmd.Process.Signal(p.StopSignal) }
	}
	cmd.WaitDelay = p.WaitDelay
	return cmd
}

// Wait waits for the process to exit. It returns nil if the exit status is 0.
func (p *Process) Wait() error {
	<-p.Done
	return p.err
}

// Stop sends the stop signal and waits for the process to exit.
func (p *Process) Stop() {
	p.cancel()
	<-p.Done
}
