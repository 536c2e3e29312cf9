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
	BucketAhead = 16 << 20

	bucketGap = 2 << 20   // the longest gap that is cheaper to read than to seek over
	fusePiece = 128 << 10 // bytes per FUSE read request
	maxIdle   = 64        // per dataset
	idleTime  = 10 * time.Second
)

// downloadState tracks the position of the sequential download behind an open file on a mounted object store.
type download struct {
	turn  sync.Mutex
	next  atomic.Int64 // file offset at which the last read ended
	begun atomic.Int64 // file offset at which the current sequential run started
}

// readFromBucket implements ReadAt for a mounted object store. It serializes reads, and reads through short gaps,
// because seeking would restart the mount's download.
func (h *handle) readInTurn(b []byte, off int64) (int, error) {
	h.turn.Lock()
	defer h.turn.Unlock()
	next := h.next.Swap(off + int64(len(b)))
	if off <= bucketGap && next > 2*bucketGap { // this looks like a second pass, so read from the start of the file
		next = 0
		h.begun.Store(0)
	}
	if gap := off - next; gap > bucketGap || gap < -bucketGap {
		h.begun.Store(off)
	} else if gap > 0 {
		skipped := newBuffer(gap)
		defer freeBuffer(skipped)
		_, _ = h.readPieces(*skipped, next) // the bytes are discarded, so errors don't matter
	}
	return h.readPieces(b, off)
}

// readSerially is like ReadAt, but issues only one FUSE request at a time. Concurrent requests could arrive out of
// order, which the mount would treat as a seek.
func (h *handle) readPieces(b []byte, off int64) (n int, err error) {
	for n < len(b) && err == nil {
		at := off + int64(n)
		var read int
		read, err = h.ReadAt(b[n:min(len(b), n+int(fusePiece-at%fusePiece))], at)
		n += read
	}
	return n, err
}

// idleHandles is a pool of open file handles that are kept for reuse by later readers, ordered oldest first.
type idleHandles struct {
	mu  sync.Mutex
	all []idleHandle
}

type idleHandle struct {
	*handle
	file    fileKey
	closing *time.Timer // closes the handle when it fires; stopping it takes ownership of the handle
}

// reuseHandle returns a handle for the locally cached copy of f, if there is one. Otherwise it takes the idle handle
// of f whose position is closest to off. It returns nil if neither is available.
func (f *diskFile) reuse(off int64) *handle {
	if copies := CopiesOf(f.ctx); copies != nil {
		if file := copies(f.ctx, f.was); file != nil {
			return &handle{File: file, isCopy: true}
		}
	}
	idle := &settingsOf(f.ctx).idle
	idle.mu.Lock()
	defer idle.mu.Unlock()
	nearest, least := -1, int64(math.MaxInt64)
	for i, h := range idle.all {
		if distance := max(off-h.next.Load(), h.next.Load()-off); h.file == f.was.key() && distance < least {
			nearest, least = i, distance
		}
	}
	if nearest < 0 {
		return nil
	}
	return idle.remove(nearest)
}

// keepOpen adds h to the pool of idle handles if another reader is likely to reuse it, and reports whether it did.
func (f *diskFile) keep(h *handle) bool {
	isShort := h.next.Load()-h.begun.Load() < BucketAhead
	continues := isShort || isStreaming(f.ctx)
	if h.next.Load() >= f.was.Size { // while the handle is open, a second pass needs no new download
		continues = f.was.Size > bucketGap
	}
	if h.isCopy || !continues && purposeOf(f.ctx) != peeking {
		return false
	}
	idle := &settingsOf(f.ctx).idle
	idle.trim(maxIdle - 1)
	idle.mu.Lock()
	defer idle.mu.Unlock()
	idle.all = append(idle.all, idleHandle{h, f.was.key(), time.AfterFunc(idleTime, func() { h.Close() })})
	return true
}

// remove takes the i'th handle out of the pool and returns it, or returns nil if it has expired. The caller must hold
// s.mu.
func (s *idleHandles) remove(i int) *handle {
	h := s.all[i]
	s.all = slices.Delete(s.all, i, i+1)
	if !h.closing.Stop() {
		return nil
	}
	return h.handle
}

// trim closes all but the newest n handles.
func (s *idleHandles) trim(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.all) > n {
		if h := s.remove(0); h != nil {
			h.Close()
		}
	}
}

// bucketSections implements Sections for a mounted object store, where interleaved reads on one handle would cause
// expensive seeks. It reads the spans into memory in file order, with two exceptions: the last span is read on
// demand, and each long span gets a separate handle.
func (f *diskFile) sectionsInOrder(spans []Span) (readers []io.Reader, release func()) {
	var order []int
	for i, s := range spans {
		order = append(order, i)
		readers = append(readers, localSection(f, s))
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(spans[a].Begin, spans[b].Begin) })
	var others []*diskFile
	for _, i := range order[:max(0, len(order)-1)] {
		if spans[i].size() > BucketAhead {
			own := &diskFile{ctx: f.ctx, requests: f.requests, was: f.was, version: f.version, mount: f.mount}
			others = append(others, own)
			readers[i] = localSection(own, spans[i])
		} else if a, ok := readers[i].(*diskAhead); ok {
			_ = a.fill(BucketAhead) // a failed prefetch is retried when the section is read
		}
	}
	return readers, func() {
		for _, own := range others {
			own.Close()
		}
	}
}
