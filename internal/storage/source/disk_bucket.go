package source

import (
	"cmp"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// On a bucket mount (an object store mounted as a file system), each open file is backed by a download that runs many
// megabytes ahead of the reader. Seeking or closing the file discards the prefetched bytes. On these mounts, diskFile
// therefore reads in ascending order, one request at a time, and reads through short gaps. If it stops early, for
// example after a footer or a row group, the handle stays open briefly so that the next reader can continue the
// download.
const (
	// BucketReadAhead is roughly how many bytes a bucket mount prefetches. It is the size of rclone's buffer.
	BucketReadAhead = 16 << 20

	maxBucketGap      = 2 << 20   // the longest gap that is cheaper to read than to seek over
	fuseRequestSize   = 128 << 10 // bytes per FUSE read request
	maxIdleHandles    = 64        // per dataset
	idleHandleTimeout = 10 * time.Second
)

// downloadState tracks the position of the sequential download behind an open file on a mounted object store.
type downloadState struct {
	readMu      sync.Mutex
	nextOffset  atomic.Int64 // file offset at which the last read ended
	startOffset atomic.Int64 // file offset at which the current sequential run started
}

// readFromBucket implements ReadAt for a mounted object store. It serializes reads, and reads through short gaps,
// because seeking would restart the mount's download.
func (h *handle) readFromBucket(b []byte, off int64) (int, error) {
	h.readMu.Lock()
	defer h.readMu.Unlock()
	next := h.nextOffset.Swap(off + int64(len(b)))
	if off <= maxBucketGap && next > 2*maxBucketGap { // this looks like a second pass, so read from the start of the file
		next = 0
		h.startOffset.Store(0)
	}
	if gap := off - next; gap > maxBucketGap || gap < -maxBucketGap {
		h.startOffset.Store(off)
	} else if gap > 0 {
		skipped := newBuffer(gap)
		defer freeBuffer(skipped)
		_, _ = h.readSerially(*skipped, next) // the bytes are discarded, so errors don't matter
	}
	return h.readSerially(b, off)
}

// readSerially is like ReadAt, but issues only one FUSE request at a time. Concurrent requests could arrive out of
// order, which the mount would treat as a seek.
func (h *handle) readSerially(b []byte, off int64) (n int, err error) {
	for n < len(b) && err == nil {
		at := off + int64(n)
		var read int
		read, err = h.ReadAt(b[n:min(len(b), n+int(fuseRequestSize-at%fuseRequestSize))], at)
		n += read
	}
	return n, err
}

// idleHandles is a pool of open file handles that are kept for reuse by later readers, ordered oldest first.
type idleHandles struct {
	mu      sync.Mutex
	handles []idleHandle
}

type idleHandle struct {
	*handle
	file       fileKey
	closeTimer *time.Timer // closes the handle when it fires; stopping it takes ownership of the handle
}

// reuseHandle returns a handle for the locally cached copy of f, if there is one. Otherwise it takes the idle handle
// of f whose position is closest to off. It returns nil if neither is available.
func (f *diskFile) reuseHandle(off int64) *handle {
	if openCopy := MountCopyOpener(f.ctx); openCopy != nil {
		if file := openCopy(f.ctx, f.listed); file != nil {
			return &handle{File: file, isCopy: true}
		}
	}
	idle := &sessionOf(f.ctx).idle
	idle.mu.Lock()
	defer idle.mu.Unlock()
	nearest, minDistance := -1, int64(math.MaxInt64)
	for i, h := range idle.handles {
		if distance := max(off-h.nextOffset.Load(), h.nextOffset.Load()-off); h.file == f.listed.key() && distance < minDistance {
			nearest, minDistance = i, distance
		}
	}
	if nearest < 0 {
		return nil
	}
	return idle.remove(nearest)
}

// keepOpen adds h to the pool of idle handles if another reader is likely to reuse it, and reports whether it did.
func (f *diskFile) keepOpen(h *handle) bool {
	isShort := h.nextOffset.Load()-h.startOffset.Load() < BucketReadAhead
	isReusable := isShort || isStreaming(f.ctx)
	if h.nextOffset.Load() >= f.listed.Size { // while the handle is open, a second pass needs no new download
		isReusable = f.listed.Size > maxBucketGap
	}
	if h.isCopy || !isReusable && readModeOf(f.ctx) != modePeek {
		return false
	}
	idle := &sessionOf(f.ctx).idle
	idle.trim(maxIdleHandles - 1)
	idle.mu.Lock()
	defer idle.mu.Unlock()
	idle.handles = append(idle.handles, idleHandle{h, f.listed.key(), time.AfterFunc(idleHandleTimeout, func() { h.Close() })})
	return true
}

// remove takes the i'th handle out of the pool and returns it, or returns nil if it has expired. The caller must hold
// s.mu.
func (s *idleHandles) remove(i int) *handle {
	h := s.handles[i]
	s.handles = slices.Delete(s.handles, i, i+1)
	if !h.closeTimer.Stop() {
		return nil
	}
	return h.handle
}

// trim closes all but the newest n handles.
func (s *idleHandles) trim(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.handles) > n {
		if h := s.remove(0); h != nil {
			h.Close()
		}
	}
}

// bucketSections implements Sections for a mounted object store, where interleaved reads on one handle would cause
// expensive seeks. It reads the spans into memory in file order, with two exceptions: the last span is read on
// demand, and each long span gets a separate handle.
func (f *diskFile) bucketSections(spans []Span) (readers []io.Reader, release func()) {
	var order []int
	for i, s := range spans {
		order = append(order, i)
		readers = append(readers, newSpanReader(f, s))
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(spans[a].Begin, spans[b].Begin) })
	var extraFiles []*diskFile
	for _, i := range order[:max(0, len(order)-1)] {
		if spans[i].size() > BucketReadAhead {
			extra := &diskFile{ctx: f.ctx, limiter: f.limiter, listed: f.listed, version: f.version, mount: f.mount}
			extraFiles = append(extraFiles, extra)
			readers[i] = newSpanReader(extra, spans[i])
		} else if a, ok := readers[i].(*readAheadReader); ok {
			_ = a.fill(BucketReadAhead) // a failed prefetch is retried when the section is read
		}
	}
	return readers, func() {
		for _, extra := range extraFiles {
			extra.Close()
		}
	}
}
