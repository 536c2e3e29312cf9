package source

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

// firstPeekSize is the size in bytes of the first request when only the beginning of a file is needed.
const firstPeek = 4 << 10

// sequentialReader reads a list of byte ranges of a remote file in order, prefetching a few requests ahead.
type sequentialReader struct {
	file    *remoteFile
	spans   []Span      // ranges that have not been requested yet
	asked   int64       // total bytes requested so far
	pending []*transfer // prefetches, in read order
	current *transfer
	rest    []byte // data of current that Read has not returned yet
	err     error

	whole bool // whether the ranges cover the entire file
	// sum verifies the whole file. It is nil if no checksum is available, or if the file is fetched and verified in a
	// single request.
	sum    *remote.Checksum
	sumErr error
	asking sync.WaitGroup // waits for the request that sets sum and sumErr
}

// transfer is a background download of one byte range.
type transfer struct {
	data *[]byte
	done chan struct{} // closed when data and err are set
	err  error
}

// startTransfer starts downloading the byte range s in the background. If sem is not nil, it is used as a semaphore
// to limit concurrent transfers.
func (r *remoteFile) start(s Span, running chan struct{}) *transfer {
	t := &transfer{data: newBuffer(s.size()), done: make(chan struct{})}
	go func() {
		defer close(t.done)
		if running != nil {
			running <- struct{}{}
			defer func() { <-running }()
		}
		t.err = r.readFull(*t.data, s.Begin)
	}()
	return t
}

func (t *transfer) wait(ctx context.Context) error {
	defer timing.Start(ctx, timing.Downloading).Stop()
	<-t.done
	return t.err
}

func (t *transfer) free() {
	if t != nil {
		<-t.done
		freeBuffer(t.data)
	}
}

// newSequentialReader returns a reader for the given byte ranges of file, none of which may be empty. Closing the
// reader closes file.
func newSequentialReader(file *remoteFile, spans ...Span) *sequentialReader {
	size := file.file.Size
	s := &sequentialReader{file: file, spans: spans, whole: len(spans) == 1 && spans[0] == Span{0, size}}
	if s.whole && file.needsChecksumRequest() {
		s.asking.Go(func() { s.sum, s.sumErr = file.checksum() })
	}
	s.ask()
	return s
}

// needsChecksumRequest reports whether a sequential read of the whole file must request the checksum separately.
// A download includes the checksum only if a single request fetches the entire file.
func (r *remoteFile) needsChecksumRequest() bool {
	if r.stored != nil || r.purpose == peeking {
		return false
	}
	return r.file.Size > r.firstRangeSize() || r.hasKept()
}

// firstRangeSize returns the size in bytes of the first request of a sequential read. Header reads use firstPeekSize
// instead.
func (r *remoteFile) firstRangeSize() int64 {
	if isStreaming(r.ctx) {
		return streamedFirstRange
	}
	return RangeSize
}

// prefetch starts transfers until the read-ahead limit is reached or all ranges have been requested.
func (s *sequentialReader) ask() {
	for len(s.spans) > 0 {
		next, size, ahead := &s.spans[0], int64(RangeSize), remote.RangesAtOnce
		if s.file.purpose == peeking && s.asked < 2*RangeSize {
			size, ahead = min(max(firstPeek, 7*s.asked), RangeSize/4), 1
		} else if isStreaming(s.file.ctx) {
			size, ahead = min(max(streamedFirstRange, s.asked), streamedRange), streamedAhead
			if next.size() < SmallRead {
				ahead = smallParallel
			}
		} else if next.size() < maxBuffer {
			ahead = smallParallel
		}
		if len(s.pending) >= ahead {
			return
		}
		size = min(size, next.size())
		s.pending = append(s.pending, s.file.start(Span{next.Begin, next.Begin + size}, nil))
		s.asked += size
		next.Begin += size
		if next.size() == 0 {
			s.spans = s.spans[1:]
		}
	}
}

func (s *sequentialReader) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if len(s.rest) == 0 && s.err == nil {
		s.err = s.next()
	}
	if s.err != nil {
		return 0, s.err
	}
	n := copy(b, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// advance waits for the next transfer and makes it the current one. It returns io.EOF after the last transfer.
func (s *sequentialReader) next() error {
	s.current.free()
	s.current = nil
	s.ask()
	if len(s.pending) == 0 {
		if s.whole && s.file.purpose == using {
			s.file.settings.copies.forget(s.file.file.key())
		}
		return io.EOF
	}
	s.current, s.pending = s.pending[0], s.pending[1:]
	if err := s.current.wait(s.file.ctx); err != nil {
		return err
	}
	s.rest = *s.current.data
	s.asking.Wait()
	sum, err := s.sum, s.sumErr
	if sum != nil && err == nil {
		sum.Write(s.rest)
		if len(s.pending)+len(s.spans) == 0 {
			err = sum.Check()
		}
	}
	if err != nil {
		s.file.settings.ranges.clear() // the cache may hold the corrupt data
		return failure(s.file.ctx, s.file.file.named(err))
	}
	return nil
}

// Close cancels all pending transfers and closes the file.
func (s *sequentialReader) Close() error {
	s.file.Close()
	for _, t := range append(s.pending, s.current) {
		t.free()
	}
	s.asking.Wait()
	s.pending, s.current, s.rest, s.err = nil, nil, nil, errors.New("cannot read the file after it has been closed")
	return nil
}

// fetchChecksum requests the checksum of the whole file from the server. It returns nil if none is available.
func (r *remoteFile) checksum() (sum *remote.Checksum, err error) {
	err = remote.Try(r.ctx, r.file.Name, remote.Tries, func(ctx context.Context) error {
		resp, err := r.request(ctx, http.MethodHead, 0, 0)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if sizeOf(resp) < 0 { // the checksum may be for the compressed object
			return nil
		}
		sum = remote.ChecksumOf(resp.Header)
		return r.file.check(resp, 0, r.file.Size)
	})
	if remote.Rejected(err) && !errors.Is(err, remote.ErrChanged) {
		return nil, nil // some servers don't allow HEAD
	}
	return sum, err
}
