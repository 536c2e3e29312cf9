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
	pipeSize  = 64 << 10              // the capacity of a pipe, so that one read empties it
	drainTime = time.Second           // how long End waits for other processes that hold a pipe
	lastTime  = 10 * time.Millisecond // for the last read
)

// Relay copies what ranks write into pipes.
type Relay struct {
	// Prefix puts the rank before each line: "[3] ".
	Prefix bool
	// Dir, if not "", is a directory for further copies, rank-3/stdout.log and
	// stderr.log. Existing files are appended to.
	Dir string

	outputs [2]*os.File // standard output and standard error, which may be equal
	failed  func(error)
	pipes   []*os.File
	copying sync.WaitGroup
}

var outputNames = [2]string{"stdout", "stderr"}

// New returns a relay that writes to stdout and stderr, which the caller keeps.
// It calls failed, perhaps several times, if it cannot write to them or to Dir.
func New(stdout, stderr *os.File, failed func(error)) (*Relay, error) {
	r := &Relay{failed: failed}
	for i, f := range []*os.File{stdout, stderr} {
		if i == 1 && same(stdout, stderr) {
			r.outputs[1] = r.outputs[0]
			break
		}
		file, err := duplicate(f)
		if err != nil {
			r.close()
			return nil, fmt.Errorf("%s: %w", outputNames[i], err)
		}
		r.outputs[i] = file
	}
	return r, nil
}

func same(a, b *os.File) bool {
	x, errX := a.Stat()
	y, errY := b.Stat()
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// duplicate returns a copy of f with a descriptor above 2. If a pipe has no
// reader, a write to the descriptors 1 and 2 would kill this process.
func duplicate(f *os.File) (*os.File, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var failed error
	err = raw.Control(func(old uintptr) { fd, failed = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 3) })
	if err = errors.Join(err, failed); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

// Open returns pipes for the standard output and standard error of a rank, and
// starts to copy from them. The caller closes them once the rank has started,
// and also after an error.
func (r *Relay) Open(rank int) (ends [2]*os.File, err error) {
	for i, to := range r.outputs {
		s := &outputCopier{to: to, failed: r.failed}
		if r.Prefix {
			s.lines.prefix = fmt.Sprintf("[%d] ", rank)
		}
		if s.log, err = r.log(rank, outputNames[i]); err != nil {
			return ends, err
		}
		if s.pipe, ends[i], err = os.Pipe(); err != nil {
			s.log.Close()
			return ends, err
		}
		r.pipes = append(r.pipes, s.pipe)
		r.copying.Go(s.copy)
	}
	return ends, nil
}

// log opens a file in Dir. It returns nil if Dir is "".
func (r *Relay) log(rank int, name string) (*os.File, error) {
	if r.Dir == "" {
		return nil, nil
	}
	dir := filepath.Join(r.Dir, "rank-"+strconv.Itoa(rank))
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
}

// End waits until everything is copied, and reports whether it is. The ranks
// have ended, but other processes may hold their pipes open: End reads for at
// most a second more. If the reader of our own output is slow, End gives up 2
// seconds after hurry is closed.
func (r *Relay) End(hurry <-chan struct{}) (all bool) {
	for _, pipe := range r.pipes {
		pipe.SetReadDeadline(time.Now().Add(drainTime))
	}
	ended := make(chan struct{})
	go func() {
		r.copying.Wait()
		r.close()
		close(ended)
	}()
	select {
	case <-ended:
		return true
	case <-hurry:
	}
	select {
	case <-ended:
		return true
	case <-time.After(2 * drainTime):
		return false
	}
}

func (r *Relay) close() {
	r.outputs[0].Close()
	r.outputs[1].Close() // returns an error if both are equal
}

// outputCopier copies one output of one rank.
type outputCopier struct {
	pipe   *os.File
	log    *os.File // may be nil
	to     *os.File // which writes one call at a time, so lines stay whole
	lines  lines
	failed func(error)
}

func (s *outputCopier) copy() {
	defer s.pipe.Close()
	defer s.log.Close()
	buf := make([]byte, pipeSize)
	for last := false; ; {
		n, err := s.pipe.Read(buf)
		s.write(s.log, buf[:n])
		s.write(s.to, s.lines.add(buf[:n]))
		switch {
		case err == nil:
		case errors.Is(err, os.ErrDeadlineExceeded) && !last:
			// The pipe may still be full, if writing took until now.
			last = true
			s.pipe.SetReadDeadline(time.Now().Add(lastTime))
		default:
			s.write(s.to, s.lines.end())
			return
		}
	}
}

// write writes text to the log or the output. After an error copying goes on,
// since a full pipe would block the rank.
func (s *outputCopier) write(to *os.File, text []byte) {
	if to == nil || len(text) == 0 {
		return
	}
	if _, err := to.Write(text); err != nil {
		s.failed(err)
	}
}
