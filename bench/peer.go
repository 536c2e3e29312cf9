package bench

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

//go:embed peers/*.py recipes/__init__.py recipes/adapters.py recipes/meter.py recipes/pinning.py recipes/recipe.py
var scripts embed.FS

// peerGrace is how long a peer may take to end: after its input has ended, and again after SIGTERM.
const peerGrace = 5 * time.Second

// peer is a process that runs another system. It reads and writes lines, as
// peers/run.py describes.
type peer struct {
	answer         // the first one
	dir     string // has a copy of the scripts
	timeout time.Duration
	process *child
	output  *io.PipeReader
	lines   *bufio.Reader // of output
	stderr  tail          // read it after the process has ended
}

// answer is a line that a peer writes.
type answer struct {
	Peer, Version, Setting string
	Digest                 string  // CRC-32 of the delivered samples
	Seconds                float64 // for one repetition in the first answer, later for all
	Error                  string
}

// peerError is an error of a peer. The comparison with this peer is left out,
// and the others continue.
type peerError struct{ error }

func (e peerError) Unwrap() error { return e.error }

// start starts a peer and waits until it has found its best setting. The caller
// closes it. All errors are peerErrors.
func (c *Peers) start(ctx context.Context, work, name string, args ...string) (*peer, error) {
	p := &peer{timeout: cmp.Or(c.Patience, 5*time.Minute)}
	if err := p.start(ctx, c.Python, append([]string{work, name}, args...)); err != nil {
		os.RemoveAll(p.dir)
		return nil, peerError{err}
	}
	var err error
	p.answer, err = p.readAnswer()
	if err != nil {
		p.close()
		return nil, peerError{err}
	}
	return p, nil
}

func (p *peer) start(ctx context.Context, python string, args []string) (err error) {
	if p.dir, err = os.MkdirTemp("", "shardfeed-peer-"); err != nil {
		return err
	}
	if err := os.CopyFS(p.dir, scripts); err != nil {
		return err
	}
	output, stdout := io.Pipe()
	p.output = output
	p.lines = bufio.NewReader(output)
	p.process = &child{
		args:       append([]string{python, filepath.Join(p.dir, "peers", "run.py")}, args...),
		stdout:     stdout,
		stderr:     &p.stderr,
		stopSignal: syscall.SIGTERM, // mpirun then ends its ranks
		waitDelay:  peerGrace,
	}
	if err := p.process.start(ctx); err != nil {
		return err
	}
	go func() {
		<-p.process.ended
		stdout.Close()
	}()
	return nil
}

// stop ends the process by a signal, and waits for it.
func (p *peer) stop() {
	p.output.Close() // so that unread output doesn't block the process
	p.process.stop()
}

// close lets the process end by itself if it does so soon, and removes its files.
func (p *peer) close() {
	p.process.stdin.Close() // the process ends at the end of its input
	select {
	case <-p.process.ended:
	case <-time.After(peerGrace):
	}
	p.stop()
	os.RemoveAll(p.dir)
}

// readAnswer waits for the next answer. If there is none within the timeout, it
// stops the peer.
func (p *peer) readAnswer() (a answer, err error) {
	timer := time.AfterFunc(p.timeout, p.stop)
	line, err := p.lines.ReadSlice('\n')
	if !timer.Stop() {
		return a, fmt.Errorf("the benchmark subprocess did not respond within %v", p.timeout)
	}
	if err == io.EOF {
		status := p.process.wait()
		return a, fmt.Errorf("the benchmark subprocess exited (%v); last line of stderr: %q", status, p.stderr.lastLine())
	}
	if json.Unmarshal(line, &a) != nil || a.Error == "" && a.Seconds <= 0 {
		p.stop()
		return a, fmt.Errorf("invalid response %.80q from the benchmark subprocess: expected a JSON object with a positive \"seconds\" field", line)
	}
	if a.Error != "" {
		return a, errors.New(a.Error)
	}
	return a, nil
}

// tail is a writer that keeps the end of the text, at least 4 KiB.
type tail struct{ text []byte }

func (t *tail) Write(b []byte) (int, error) {
	t.text = append(t.text, b...)
	if keep := 4096; len(t.text) > 2*keep {
		t.text = append(t.text[:0], t.text[len(t.text)-keep:]...)
	}
	return len(b), nil
}

func (t *tail) lastLine() []byte {
	text := bytes.TrimSpace(t.text)
	return text[bytes.LastIndexByte(text, '\n')+1:]
}

// op has the peer repeat its work n times. The cost is the time that the peer
// measured.
func (p *peer) op(n int) (cost, error) {
	if _, err := fmt.Fprintln(p.process.stdin, n); err != nil {
		p.stop()
		return cost{}, peerError{fmt.Errorf("the benchmark subprocess exited (%v)", p.process.wait())}
	}
	a, err := p.readAnswer()
	if err != nil {
		return cost{}, peerError{err}
	}
	return cost{amount: a.Seconds}, nil
}

func (p *peer) String() string { return fmt.Sprintf("%s %s, %s", p.Peer, p.Version, p.Setting) }
