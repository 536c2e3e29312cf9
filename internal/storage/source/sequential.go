package source

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// firstPeekSize is the size in bytes of the first request when only the beginning of a file is needed.
const firstPeekSize = 4 << 10

// sequentialReader reads a list of byte ranges of a remote file in order, prefetching a few requests ahead.
type sequentialReader struct {
	file      *remoteFile
	spans     []Span      // ranges that have not been requested yet
	requested int64       // total bytes requested so far
	pending   []*transfer // prefetches, in read order
	current   *transfer
	unread    []byte // data of current that Read has not returned yet
	err       error

	isWholeFile bool // whether the ranges cover the entire file
	// sum verifies the whole file. It is nil if no checksum is available, or if the file is fetched and verified in a
	// single request.
	sum        *remote.Checksum
	sumErr     error
	sumRequest sync.WaitGroup // waits for the request that sets sum and sumErr
}

// transfer is a background download of one byte range.
type transfer struct {
	data *[]byte
	done chan struct{} // closed when data and err are set
	err  error
}

// startTransfer starts downloading the byte range s in the background. If sem is not nil, it is used as a semaphore
// to limit concurrent transfers.
func (r *remoteFile) startTransfer(s Span, sem chan struct{}) *transfer {
	t := &transfer{data: newBuffer(s.size()), done: make(chan struct{})}
	go func() {
		defer close(t.done)
		if sem != nil {
			sem <- struct{}{}
			defer func() { <-sem }()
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
	s := &sequentialReader{file: file, spans: spans, isWholeFile: len(spans) == 1 && spans[0] == Span{0, size}}
	if s.isWholeFile && file.needsChecksumRequest() {
		s.sumRequest.Go(func() { s.sum, s.sumErr = file.fetchChecksum() })
	}
	s.prefetch()
	return s
}

// needsChecksumRequest reports whether a sequential read of the whole file must request the checksum separately.
// A download includes the checksum only if a single request fetches the entire file.
func (r *remoteFile) needsChecksumRequest() bool {
	if r.localCopy != nil || r.mode == modePeek {
		return false
	}
	if r.file.isMeasured { // the server's size and checksum describe the compressed object
		return false
	}
	return r.file.Size > r.firstRangeSize() || r.hasCachedRanges()
}

// firstRangeSize returns the size in bytes of the first request of a sequential read. Header reads use firstPeekSize
// instead.
func (r *remoteFile) firstRangeSize() int64 {
	if isStreaming(r.ctx) {
		return streamFirstRangeSize
	}
	return RangeSize
}

// prefetch starts transfers until the read-ahead limit is reached or all ranges have been requested.
func (s *sequentialReader) prefetch() {
	for len(s.spans) > 0 {
		next, size, maxPending := &s.spans[0], int64(RangeSize), remote.MaxParallelRanges
		if s.file.mode == modePeek && s.requested < 2*RangeSize {
			size, maxPending = min(max(firstPeekSize, 7*s.requested), RangeSize/4), 1
		} else if isStreaming(s.file.ctx) {
			size, maxPending = min(max(streamFirstRangeSize, s.requested), streamRangeSize), streamPrefetchDepth
			if next.size() < SmallRead {
				maxPending = maxParallelSmallRanges
			}
		} else if next.size() < maxBuffer {
			maxPending = maxParallelSmallRanges
		}
		if len(s.pending) >= maxPending {
			return
		}
		size = min(size, next.size())
		s.pending = append(s.pending, s.file.startTransfer(Span{next.Begin, next.Begin + size}, nil))
		s.requested += size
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
	if len(s.unread) == 0 && s.err == nil {
		s.err = s.advance()
	}
	if s.err != nil {
		return 0, s.err
	}
	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// advance waits for the next transfer and makes it the current one. It returns io.EOF after the last transfer.
func (s *sequentialReader) advance() error {
	s.current.free()
	s.current = nil
	s.prefetch()
	if len(s.pending) == 0 {
		if s.isWholeFile && s.file.mode == modeFinal {
			s.file.session.copies.evict(s.file.file.key())
		}
		return io.EOF
	}
	s.current, s.pending = s.pending[0], s.pending[1:]
	if err := s.current.wait(s.file.ctx); err != nil {
		return err
	}
	s.unread = *s.current.data
	s.sumRequest.Wait()
	sum, err := s.sum, s.sumErr
	if sum != nil && err == nil {
		sum.Write(s.unread)
		if len(s.pending)+len(s.spans) == 0 {
			err = sum.Check()
		}
	}
	if err != nil {
		s.file.session.ranges.clear() // the cache may hold the corrupt data
		return reportFailure(s.file.ctx, s.file.file.Name, s.file.file.wrapError(err))
	}
	return nil
}

// Close cancels all pending transfers and closes the file.
func (s *sequentialReader) Close() error {
	s.file.Close()
	for _, t := range append(s.pending, s.current) {
		t.free()
	}
	s.sumRequest.Wait()
	s.pending, s.current, s.unread, s.err = nil, nil, nil, errors.New("cannot read the file after it has been closed")
	return nil
}

// fetchChecksum requests the checksum of the whole file from the server. It returns nil if none is available.
func (r *remoteFile) fetchChecksum() (sum *remote.Checksum, err error) {
	err = remote.Try(r.ctx, r.file.Name, remote.Tries, func(ctx context.Context) error {
		resp, err := r.request(ctx, http.MethodHead, 0, 0)
		if err != nil {
			return err
		}
		resp.Body.Close()
		if wholeFileSize(resp) < 0 { // the checksum may be for the compressed object
			return nil
		}
		sum = remote.ChecksumOf(resp.Header)
		return r.file.checkResponse(resp, 0, r.file.Size)
	})
	if remote.IsRejected(err) && !errors.Is(err, remote.ErrChanged) {
		return nil, nil // some servers don't allow HEAD
	}
	return sum, err
}
