package suite

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring/child"
)

// peerGracePeriod is how long to wait for a baseline subprocess to exit after its stdin is closed, and again after
// SIGTERM.
const peerGracePeriod = 5 * time.Second

// A peer is a Python subprocess that runs a baseline system, such as PyTorch. It uses the line-based protocol
// described in bench/peers/run.py.
type peer struct {
	peerResponse // the initial response, which identifies the system and its setting
	timeout      time.Duration
	process      *child.Process
	output       *io.PipeReader
	lines        *bufio.Reader // buffers output, the process's stdout
	stderr       tailBuffer    // safe to read only after the process has exited
}

// A peerResponse is one line of JSON output from a baseline subprocess.
type peerResponse struct {
	Peer, Version, Setting string
	Digest                 string // CRC-32 of the delivered samples
	// Cost is the total cost of the requested repetitions, in seconds, or in bytes if memory is measured. In the
	// initial response, it is the time per repetition.
	Cost  float64 `json:"seconds"`
	Error string
}

// A peerError reports the failure of a baseline system. The affected comparison is skipped, and the remaining
// benchmarks continue.
type peerError struct{ error }

func (e peerError) Unwrap() error { return e.error }

// start launches the named baseline system for the given benchmark, and waits until it has found its fastest setting.
// The caller must close the returned peer. All errors are of type peerError.
func (c *Peers) start(ctx context.Context, benchmark, name string, args ...string) (*peer, error) {
	p := &peer{timeout: cmp.Or(c.Patience, 5*time.Minute)}
	if err := p.start(ctx, append([]string{c.Python, c.Script, benchmark, name}, args...)); err != nil {
		return nil, peerError{err}
	}
	var err error
	p.peerResponse, err = p.readResponse()
	if err != nil {
		p.close()
		return nil, peerError{err}
	}
	return p, nil
}

func (p *peer) start(ctx context.Context, args []string) error {
	output, stdout := io.Pipe()
	p.output = output
	p.lines = bufio.NewReader(output)
	p.process = &child.Process{
		Args:       args,
		Stdout:     stdout,
		Stderr:     &p.stderr,
		StopSignal: syscall.SIGTERM, // lets mpirun terminate its ranks
		WaitDelay:  peerGracePeriod,
	}
	if err := p.process.Start(ctx); err != nil {
		return err
	}
	go func() {
		<-p.process.Done
		stdout.Close()
	}()
	return nil
}

// stop sends SIGTERM to the process and waits for it to exit.
func (p *peer) stop() {
	p.output.Close() // so that unread output doesn't block the process
	p.process.Stop()
}

// close asks the process to exit, and terminates it if it is still running after a grace period.
func (p *peer) close() {
	p.process.Stdin.Close() // the process exits on EOF
	select {
	case <-p.process.Done:
	case <-time.After(peerGracePeriod):
	}
	p.stop()
}

// readResponse reads the next response from the subprocess. If the response is invalid or does not arrive within
// p.timeout, it stops the subprocess and returns an error.
func (p *peer) readResponse() (resp peerResponse, err error) {
	timer := time.AfterFunc(p.timeout, p.stop)
	line, err := p.lines.ReadSlice('\n')
	if !timer.Stop() {
		return resp, fmt.Errorf("the benchmark subprocess did not respond within %v", p.timeout)
	}
	if err == io.EOF {
		status := p.process.Wait()
		return resp, fmt.Errorf("the benchmark subprocess exited (%v); last line of stderr: %q", status, p.stderr.lastLine())
	}
	parseErr := json.Unmarshal(line, &resp)
	isIncomplete := resp.Error == "" && resp.Cost <= 0
	if parseErr != nil || isIncomplete {
		p.stop()
		return resp, fmt.Errorf("invalid response %.80q from the benchmark subprocess: expected a JSON object with a positive \"seconds\" field", line)
	}
	if resp.Error != "" {
		return resp, errors.New(resp.Error)
	}
	return resp, nil
}

// A tailBuffer is an io.Writer that discards old data, but retains at least the last 4 KiB.
type tailBuffer struct{ text []byte }

func (t *tailBuffer) Write(b []byte) (int, error) {
	t.text = append(t.text, b...)
	if keep := 4096; len(t.text) > 2*keep {
		t.text = append(t.text[:0], t.text[len(t.text)-keep:]...)
	}
	return len(b), nil
}

func (t *tailBuffer) lastLine() []byte {
	text := bytes.TrimSpace(t.text)
	return text[bytes.LastIndexByte(text, '\n')+1:]
}

// op asks the subprocess to run its benchmark n times, and returns the time that the subprocess reports.
func (p *peer) op(n int) (cost, error) {
	if _, err := fmt.Fprintln(p.process.Stdin, n); err != nil {
		p.stop()
		return cost{}, peerError{fmt.Errorf("the benchmark subprocess exited (%v)", p.process.Wait())}
	}
	resp, err := p.readResponse()
	if err != nil {
		return cost{}, peerError{err}
	}
	return cost{amount: resp.Cost}, nil
}

func (p *peer) String() string { return fmt.Sprintf("%s %s, %s", p.Peer, p.Version, p.Setting) }
