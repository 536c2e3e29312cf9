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
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

//go:embed peers/*.py recipes/__init__.py recipes/adapters.py recipes/meter.py recipes/recipe.py
var scripts embed.FS

// peer is a process that runs another system. It reads and writes lines, as
// peers/run.py describes.
type peer struct {
	answer  // the first one
	dir     string
	timeout time.Duration
	in      io.WriteCloser
	out     *bufio.Reader
	stderr  tail // read it after ended is closed
	kill    context.CancelFunc
	ended   chan struct{}
	status  error // set before ended is closed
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
	p := &peer{timeout: cmp.Or(c.Patience, 5*time.Minute), ended: make(chan struct{})}
	err := p.start(ctx, c.Python, append([]string{work, name}, args...))
	if err == nil {
		p.answer, err = p.readAnswer()
	}
	if err != nil {
		p.close()
		return nil, peerError{err}
	}
	return p, nil
}

func (p *peer) start(ctx context.Context, python string, args []string) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	out, in := io.Pipe()
	p.out, p.kill = bufio.NewReader(out), func() {
		cancel()
		out.Close() // so that unread output doesn't block the process
	}
	defer func() {
		if err != nil {
			close(p.ended)
		}
	}()
	if p.dir, err = os.MkdirTemp("", "shardfeed-peer-"); err != nil {
		return err
	}
	if err := os.CopyFS(p.dir, scripts); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, python, append([]string{filepath.Join(p.dir, "peers", "run.py")}, args...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // mpirun then ends its ranks
	cmd.WaitDelay = 5 * time.Second
	cmd.Stdout, cmd.Stderr = in, &p.stderr
	if p.in, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() {
		p.status = cmd.Wait()
		in.Close()
		close(p.ended)
	}()
	return nil
}

// close ends the process and waits for it.
func (p *peer) close() {
	if p.in != nil {
		p.in.Close() // the process ends at the end of its input
	}
	select {
	case <-p.ended:
	case <-time.After(5 * time.Second):
	}
	p.kill()
	<-p.ended
	os.RemoveAll(p.dir)
}

// readAnswer waits for the next answer. If there is none within the timeout, it
// kills the peer.
func (p *peer) readAnswer() (a answer, err error) {
	timer := time.AfterFunc(p.timeout, p.kill)
	line, err := p.out.ReadSlice('\n')
	if !timer.Stop() {
		return a, fmt.Errorf("no answer within %v", p.timeout)
	}
	if err == io.EOF {
		<-p.ended
		return a, fmt.Errorf("the process ended (%v); its last error line is %q", p.status, p.stderr.lastLine())
	}
	if json.Unmarshal(line, &a) != nil || a.Error == "" && a.Seconds <= 0 {
		p.kill()
		return a, fmt.Errorf("invalid answer %.80q: want a JSON object with seconds", line)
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
	if _, err := fmt.Fprintln(p.in, n); err != nil {
		p.kill()
		<-p.ended
		return cost{}, peerError{fmt.Errorf("the process ended (%v)", p.status)}
	}
	a, err := p.readAnswer()
	if err != nil {
		return cost{}, peerError{err}
	}
	return cost{amount: a.Seconds}, nil
}

func (p *peer) String() string { return fmt.Sprintf("%s %s, %s", p.Peer, p.Version, p.Setting) }
