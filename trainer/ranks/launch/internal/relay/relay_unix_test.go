//go:build unix

package relay

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/timeouts"
)

func newPipe(t *testing.T) (read, write *os.File) {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { read.Close(); write.Close() })
	return read, write
}

func failTestOnError(t *testing.T) func(error) {
	return func(err error) { t.Errorf("the relay has failed: %v", err) }
}

// A slow reader receives all output, even if it starts reading long after the ranks have exited.
func TestDrainWaitsForSlowReader(t *testing.T) {
	read, write := newPipe(t)
	r, err := New(write, write, failTestOnError(t))
	if err != nil {
		t.Fatal(err)
	}
	r.Prefix = true
	ends, err := r.Open(7)
	if err != nil {
		t.Fatal(err)
	}
	// Write more than the output pipe can hold, but well below the capacity of both pipes together. The margin is
	// needed because a write that doesn't fit in the rest of a pipe's page leaves that space unused.
	const lines = 1200
	for k := range lines {
		fmt.Fprintf(ends[0], "%060d\n", k)
	}
	ends[0].Close()
	ends[1].Close()
	ended := make(chan struct{})
	go func() { r.Drain(nil); write.Close(); close(ended) }()
	select {
	case <-ended:
		t.Fatal("Drain returned before the output was read")
	case <-time.After(drainTimeout + 200*time.Millisecond):
	}
	text, err := io.ReadAll(read)
	if n := strings.Count(string(text), "\n"); err != nil || n != lines || !strings.HasSuffix(string(text), fmt.Sprintf("[7] %060d\n", lines-1)) {
		t.Errorf("%d lines, want %d: %v", n, lines, err)
	}
	<-ended
}

// Drain waits for a blocked reader until the channel passed to it is closed. It then reports that not all output was
// delivered.
func TestDrainCanBeInterrupted(t *testing.T) {
	_, write := newPipe(t)
	r, err := New(write, write, func(error) {}) // a write error is expected when the cleanup closes the pipe
	if err != nil {
		t.Fatal(err)
	}
	ends, err := r.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	ends[0].WriteString(strings.Repeat("x", pipeSize-1) + "\n")
	ends[0].WriteString("y\n")
	ends[0].Close()
	ends[1].Close()
	hurry, ended := make(chan struct{}), make(chan bool)
	go func() { ended <- r.Drain(hurry) }()
	select {
	case <-ended:
		t.Fatal("Drain returned before the output was read")
	case <-time.After(drainTimeout + 200*time.Millisecond):
	}
	close(hurry)
	select {
	case all := <-ended:
		if all {
			t.Error("Drain reported that all output was delivered, but nothing was read")
		}
	case <-time.After(timeouts.Hang):
		t.Error("Drain is still blocked after being interrupted")
	}
}

// If writing to standard output fails, the relay reports the error, but still drains the ranks' pipes and writes
// complete log files.
func TestLogFilesAreCompleteWhenStdoutFails(t *testing.T) {
	read, write := newPipe(t)
	read.Close()
	failed := make(chan error, 10_000)
	r, err := New(write, write, func(err error) { failed <- err })
	if err != nil {
		t.Fatal(err)
	}
	r.Dir = t.TempDir()
	ends, err := r.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Repeat(strings.Repeat("x", 99)+"\n", 5000)
	if _, err := ends[0].WriteString(text); err != nil {
		t.Error(err)
	}
	ends[0].Close()
	ends[1].Close()
	r.Drain(nil)
	if len(failed) == 0 {
		t.Error("the write error was not reported")
	}
	if log, err := os.ReadFile(filepath.Join(r.Dir, "rank-0", "stdout.log")); err != nil || string(log) != text {
		t.Errorf("%d bytes in the copy, want %d: %v", len(log), len(text), err)
	}
}

func TestLogFileWriteErrorIsReported(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("there is no /dev/full")
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "rank-0"), 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/dev/full", filepath.Join(dir, "rank-0", "stderr.log")); err != nil {
		t.Fatal(err)
	}
	_, write := newPipe(t)
	failed := make(chan error, 10)
	r, err := New(write, write, func(err error) { failed <- err })
	if err != nil {
		t.Fatal(err)
	}
	r.Dir = dir
	ends, err := r.Open(0)
	if err != nil {
		t.Fatal(err)
	}
	ends[1].WriteString("lost\n")
	ends[0].Close()
	ends[1].Close()
	r.Drain(nil)
	select {
	case err := <-failed:
		if !strings.Contains(err.Error(), "stderr.log") {
			t.Errorf("got %v, want an error that names stderr.log", err)
		}
	default:
		t.Error("the write error was not reported")
	}
}

// New returns an error for a closed output file, and Open returns an error if it can't create the log directory.
func TestUnusableOutputsAreRejected(t *testing.T) {
	_, write := newPipe(t)
	closed, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	if _, err := New(write, closed, failTestOnError(t)); err == nil || !strings.HasPrefix(err.Error(), "stderr: ") {
		t.Errorf("New = %v, want an error that names stderr", err)
	}
	r, err := New(write, write, failTestOnError(t))
	if err != nil {
		t.Fatal(err)
	}
	r.Dir = os.DevNull
	if _, err := r.Open(0); err == nil {
		t.Error("Open succeeded with a log directory under /dev/null, want an error")
	}
	r.Drain(nil)
}
