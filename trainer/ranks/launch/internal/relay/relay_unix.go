//go:build unix

package relay

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pipeSize         = 64 << 10         // the capacity of a pipe, so that one read empties it
	drainTimeout     = time.Second      // how long Drain waits for other processes that hold a pipe open
	finalReadTimeout = drainTimeout / 2 // timeout for the reads after drainTimeout; output is lost if it expires before the first one
)

// Relay reads the ranks' standard output and standard error from pipes, and forwards them line by line.
type Relay struct {
	// Prefix enables a rank prefix on each line, such as "[3] ".
	Prefix bool
	// Dir, if not empty, is a directory in which each rank's output is also logged, as in rank-3/stdout.log and
	// rank-3/stderr.log. Existing files are appended to.
	Dir string

	outputs [2]*os.File // standard output and standard error, which may be the same file
	onError func(error)
	pipes   []*os.File
	copiers sync.WaitGroup
}

var outputNames = [2]string{"stdout", "stderr"}

// New returns a Relay that writes to stdout and stderr. The caller retains ownership of both files. onError is called
// each time a write to them or to a log file fails.
func New(stdout, stderr *os.File, onError func(error)) (*Relay, error) {
	r := &Relay{onError: onError}
	for i, f := range []*os.File{stdout, stderr} {
		if i == 1 && isSameFile(stdout, stderr) {
			r.outputs[1] = r.outputs[0]
			break
		}
		file, err := dupFile(f)
		if err != nil {
			r.close()
			return nil, fmt.Errorf("%s: %w", outputNames[i], err)
		}
		r.outputs[i] = file
	}
	return r, nil
}

func isSameFile(a, b *os.File) bool {
	x, errX := a.Stat()
	y, errY := b.Stat()
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// dupFile duplicates f onto a file descriptor above 2. This is needed because writing to a broken pipe through
// descriptor 1 or 2 would kill the process with SIGPIPE.
func dupFile(f *os.File) (*os.File, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var dupErr error
	err = raw.Control(func(old uintptr) { fd, dupErr = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 3) })
	if err = errors.Join(err, dupErr); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

// Open creates pipes for a rank's standard output and standard error, starts forwarding from them, and returns their
// write ends. The caller must close these once the rank has started, or if Open returns an error.
func (r *Relay) Open(rank int) (writers [2]*os.File, err error) {
	for i, to := range r.outputs {
		s := &outputCopier{dst: to, onError: r.onError}
		if r.Prefix {
			s.lines.prefix = fmt.Sprintf("[%d] ", rank)
		}
		if s.log, err = r.openLog(rank, outputNames[i]); err != nil {
			return writers, err
		}
		if s.pipe, writers[i], err = os.Pipe(); err != nil {
			s.log.Close()
			return writers, err
		}
		r.pipes = append(r.pipes, s.pipe)
		r.copiers.Go(s.copy)
	}
	return writers, nil
}

// openLog opens the log file Dir/rank-<rank>/<name>.log for appending. It returns nil if Dir is empty.
func (r *Relay) openLog(rank int, name string) (*os.File, error) {
	if r.Dir == "" {
		return nil, nil
	}
	dir := filepath.Join(r.Dir, "rank-"+strconv.Itoa(rank))
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
}

// Drain waits for the remaining output to be forwarded, and reports whether forwarding finished. Call it after the
// ranks have exited. Other processes may still hold the pipes open, so it stops reading after one second. If writing
// is blocked, Drain gives up two seconds after cancel is closed.
func (r *Relay) Drain(cancel <-chan struct{}) (finished bool) {
	for _, pipe := range r.pipes {
		pipe.SetReadDeadline(time.Now().Add(drainTimeout))
	}
	ended := make(chan struct{})
	go func() {
		r.copiers.Wait()
		r.close()
		close(ended)
	}()
	select {
	case <-ended:
		return true
	case <-cancel:
	}
	select {
	case <-ended:
		return true
	case <-time.After(2 * drainTimeout):
		return false
	}
}

func (r *Relay) close() {
	r.outputs[0].Close()
	r.outputs[1].Close() // fails harmlessly if both outputs are the same file
}

// outputCopier forwards either the standard output or the standard error of one rank.
type outputCopier struct {
	pipe    *os.File
	log     *os.File // optional log file
	dst     *os.File // shared destination; os.File serializes writes, so lines stay intact
	lines   lineBuffer
	onError func(error)
}

func (s *outputCopier) copy() {
	defer s.pipe.Close()
	defer s.log.Close()
	buf := make([]byte, pipeSize)
	for last := false; ; {
		n, err := s.pipe.Read(buf)
		s.write(s.log, buf[:n])
		s.write(s.dst, s.lines.add(buf[:n]))
		switch {
		case err == nil:
		case errors.Is(err, os.ErrDeadlineExceeded) && !last:
			// If a slow write used up the deadline, the pipe may still contain data.
			last = true
			s.pipe.SetReadDeadline(time.Now().Add(finalReadTimeout))
		default:
			s.write(s.dst, s.lines.flush())
			return
		}
	}
}

// write writes text to dst, unless dst is nil. Errors are passed to s.onError but do not stop the copier, because a
// full pipe would block the rank.
func (s *outputCopier) write(dst *os.File, text []byte) {
	if dst == nil || len(text) == 0 {
		return
	}
	if _, err := dst.Write(text); err != nil {
		s.onError(err)
	}
}
