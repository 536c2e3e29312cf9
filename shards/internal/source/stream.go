package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/shardfeed/shardfeed/internal/timing"
)

// stream reads a remote file from its start, a few parts ahead.
type stream struct {
	file    *remoteFile
	off     int64        // where the next request begins
	pending []chan error // of the requests under way, in order
	bufs    [][]byte     // of these requests
	sum     *checksum    // nil if the server has none, or if there is only one part

	part []byte // the rest of what has arrived
	buf  []byte // the memory of part, for another request
	err  error
}

func newStream(file *remoteFile) *stream {
	s := &stream{file: file}
	s.ask()
	return s
}

// ask sends requests until enough are under way.
func (s *stream) ask() {
	for size := s.file.file.Size; s.off < size && len(s.pending) < parallel; {
		n := min(partSize, size-s.off)
		buf, done, off := s.buf, make(chan error, 1), s.off
		s.buf = nil
		if int64(cap(buf)) < n {
			buf = make([]byte, n)
		}
		buf = buf[:n]
		go func() {
			_, err := s.file.readAt(buf, off)
			done <- err
		}()
		s.pending, s.bufs = append(s.pending, done), append(s.bufs, buf)
		s.off += n
	}
}

func (s *stream) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if len(s.part) == 0 && s.err == nil {
		s.err = s.next()
	}
	if s.err != nil {
		return 0, s.err
	}
	n := copy(b, s.part)
	s.part = s.part[n:]
	return n, nil
}

// next waits for the next part.
func (s *stream) next() (err error) {
	f := s.file
	defer timing.Add(f.ctx, timing.Downloading, time.Now())
	if s.part == nil && f.file.Size > partSize { // the first part
		if s.sum, err = f.checksum(); err != nil {
			return err
		}
	}
	s.ask()
	if len(s.pending) == 0 {
		return io.EOF
	}
	err = <-s.pending[0]
	s.buf = s.bufs[0]
	s.pending, s.bufs = s.pending[1:], s.bufs[1:]
	if err != nil {
		return err
	}
	if s.sum != nil {
		s.sum.Write(s.buf)
		if len(s.pending) == 0 {
			if err := s.sum.check(); err != nil {
				return fmt.Errorf("%s: %w", f.file.Name, err)
			}
		}
	}
	s.part = s.buf
	return nil
}

// Close stops what is under way.
func (s *stream) Close() error {
	s.file.Close()
	for _, done := range s.pending {
		<-done
	}
	s.pending, s.part, s.err = nil, nil, errors.New("read after Close")
	return nil
}

// checksum asks the server for the checksum of the whole file. It returns nil if
// there is none.
func (r *remoteFile) checksum() (sum *checksum, err error) {
	err = try(r.ctx, tries, deadline, func(ctx context.Context) error {
		resp, err := r.server.request(ctx, http.MethodHead, r.file, 0, 0)
		if err != nil {
			return err
		}
		resp.Body.Close()
		sum = checksumOf(resp.Header)
		return r.file.check(resp, 0, r.file.Size)
	})
	if rejected(err) && !errors.Is(err, errChanged) {
		return nil, nil // some servers allow no HEAD
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", r.file.Name, err)
	}
	return sum, err
}
