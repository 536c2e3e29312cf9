package source

import (
	"context"
	"io"
	"slices"
)

const (
	readAheadThreshold   = 64 << 10  // read-ahead starts after this many sequential bytes
	readAheadRequestSize = 512 << 10 // bytes per read-ahead request
	maxReadAhead         = 4 * readAheadRequestSize
)

// readAheadReader reads a byte range of a local file sequentially. On slow storage, it prefetches with parallel
// requests, because the kernel's small read-ahead would limit a file to 50 MB/s at a latency of 5 ms. It starts with
// a single request, so that little is wasted if the caller stops or seeks.
type readAheadReader struct {
	*io.SectionReader // positioned just after the prefetched bytes
	file              *diskFile
	maxPrefetch       int64   // maximum number of bytes to prefetch
	sequentialBytes   int64   // bytes read since the last Seek
	buffer            *[]byte // prefetch buffer, allocated by newBuffer
	unread            []byte  // the portion of buffer not yet returned by Read
}

// newSpanReader returns a reader for the byte range s of r. It reads ahead only if r is a local file.
func newSpanReader(r io.ReaderAt, s Span) io.ReadSeeker {
	section := io.NewSectionReader(r, s.Begin, max(0, s.size()))
	if file, ok := r.(*diskFile); ok && s.End <= file.listed.Size {
		return &readAheadReader{SectionReader: section, file: file, maxPrefetch: maxReadAhead}
	}
	return section
}

// prefetchSections reads the beginning of each section in parallel if the storage is slow. The sections share a
// memory budget in proportion to their sizes, so that a wide table needs no more memory than a narrow one. It returns
// true if all sections are now fully in memory and the caller is expected to decode them without pausing.
func (f *diskFile) prefetchSections(sections []io.Reader) bool {
	if !f.limiter.Slow() {
		return false
	}
	var all []*readAheadReader
	var total int64
	for _, section := range sections {
		if a, ok := section.(*readAheadReader); ok {
			all = append(all, a)
			total += a.Size()
		}
	}
	budget, mayPause := int64(maxSectionSize), isStreaming(f.ctx) || readModeOf(f.ctx) == modePeek
	if mayPause {
		budget = maxReadAhead
	}
	err := f.limiter.For(f.ctx, len(all), 1, func(_ context.Context, i int) error {
		all[i].maxPrefetch = max(2*readAheadThreshold, all[i].Size()/(1+total/budget))
		return all[i].fill(all[i].maxPrefetch)
	})
	return err == nil && total < budget && !mayPause // a failed prefetch is retried when the section is read
}

// benefitsFromReadAhead reports whether f is on slow storage other than a mounted object store, which already prefetches.
func (f *diskFile) benefitsFromReadAhead() bool { return f.limiter.Slow() && !f.mount.Bucket }

func (a *readAheadReader) Read(b []byte) (n int, err error) {
	// Stay within the cached header, because buffered readers request more than they need.
	if a.sequentialBytes == 0 && a.file.cachedHeadLen() == headBytes {
		b = b[:min(len(b), headBytes)]
	}
	isLongRead := a.sequentialBytes+int64(len(b)) >= readAheadThreshold
	needsRefill := isLongRead && len(a.unread) == 0
	if needsRefill && a.file.benefitsFromReadAhead() {
		if err := a.fill(min(max(4*a.sequentialBytes, readAheadRequestSize), a.maxPrefetch)); err != nil {
			return 0, err
		}
	}
	if len(a.unread) == 0 {
		n, err = a.SectionReader.Read(b)
	} else {
		n = copy(b, a.unread)
		a.unread = a.unread[n:]
		if len(a.unread) == 0 {
			freeBuffer(a.buffer)
		}
	}
	a.sequentialBytes += int64(n)
	return n, err
}

// fill prefetches up to maxBytes bytes into a new buffer.
func (a *readAheadReader) fill(maxBytes int64) error {
	at, _ := a.SectionReader.Seek(0, io.SeekCurrent) // fails only for a negative position
	size := int(min(maxBytes, max(0, a.Size()-at)))
	if size == 0 {
		return nil
	}
	a.buffer = newBuffer(int64(size))
	pieces := [][]byte{*a.buffer}
	if !a.file.mount.Bucket {
		pieces = slices.Collect(slices.Chunk(*a.buffer, readAheadRequestSize))
		if h, err := a.file.handleAt(at, nil); err == nil { // the reads below report any error
			h.disableReadAheadOnce.Do(func() { stopReadAhead(h.File) }) // kernel read-ahead would bypass the request limiter
		}
	}
	err := a.file.limiter.For(a.file.ctx, len(pieces), 1, func(_ context.Context, i int) error {
		_, err := a.ReadAt(pieces[i], at+int64(i*readAheadRequestSize))
		return err
	})
	if err == io.EOF { // the file was truncated, but the mount still reports its old size
		return reportFailure(a.file.ctx, a.file.listed.Name, changedError(a.file.listed.Name))
	}
	if err == nil {
		a.unread = *a.buffer
		_, err = a.SectionReader.Seek(int64(size), io.SeekCurrent)
	}
	return err
}

func (a *readAheadReader) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		offset -= int64(len(a.unread))
	}
	a.unread = nil
	a.sequentialBytes = 0
	return a.SectionReader.Seek(offset, whence)
}
