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

// On a bucket mount, an open file is a download that runs many megabytes ahead of its reader. A jump to another
// offset throws those bytes away, and so does closing the file. So a diskFile reads in ascending order there, one
// piece at a time, and reads short gaps too. If it stops early, as after a footer or a row group, the handle stays
// open for a moment, and the file's next reader continues the download.
const (
	// BucketAhead is about how far such a download runs ahead. It is the size of rclone's buffer.
	BucketAhead = 16 << 20

	bucketGap = 2 << 20   // the longest gap that is cheaper than a new download
	fusePiece = 128 << 10 // the bytes of a request
	maxIdle   = 64        // handles of a data set
	idleTime  = 10 * time.Second
)

// download is the state of a handle on a bucket mount.
type download struct {
	turn  sync.Mutex
	next  atomic.Int64 // the end of the last read
	begun atomic.Int64 // the offset of the last jump
}

// readInTurn is ReadAt for a bucket mount.
func (h *handle) readInTurn(b []byte, off int64) (int, error) {
	h.turn.Lock()
	defer h.turn.Unlock()
	next := h.next.Swap(off + int64(len(b)))
	if off <= bucketGap && next > 2*bucketGap { // a second pass will begin at the start
		next = 0
		h.begun.Store(0)
	}
	if gap := off - next; gap > bucketGap || gap < -bucketGap {
		h.begun.Store(off)
	} else if gap > 0 {
		skipped := newBuffer(gap)
		defer freeBuffer(skipped)
		_, _ = h.readPieces(*skipped, next) // nobody needs these bytes
	}
	return h.readPieces(b, off)
}

// readPieces is ReadAt with one request to the mount at a time. Several could overtake each other, which is a jump too.
func (h *handle) readPieces(b []byte, off int64) (n int, err error) {
	for n < len(b) && err == nil {
		at := off + int64(n)
		var read int
		read, err = h.ReadAt(b[n:min(len(b), n+int(fusePiece-at%fusePiece))], at)
		n += read
	}
	return n, err
}

// idleHandles has the handles that wait for another reader, the oldest first.
type idleHandles struct {
	mu  sync.Mutex
	all []idleHandle
}

type idleHandle struct {
	*handle
	file    fileKey
	closing *time.Timer // whoever stops it owns the handle
}

// reuse returns the file's copy, or the idle handle that is nearest to an offset, or nil.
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

// keep makes a handle idle if another reader is likely to continue it, and reports whether it did.
func (f *diskFile) keep(h *handle) bool {
	isShort := h.next.Load()-h.begun.Load() < BucketAhead
	continues := isShort || isStreaming(f.ctx)
	if h.next.Load() >= f.was.Size { // while it is open, a second pass needs no download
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

// remove returns handle i, or nil if its time is over. The caller holds s.mu.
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

// sectionsInOrder implements Sections on a bucket mount, where readers that take turns on one handle would jump at each
// turn. It reads the spans into memory in ascending order. The last needs no memory, and a long one gets its own handle.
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
			_ = a.fill(BucketAhead) // after an error, reading the section tries again
		}
	}
	return readers, func() {
		for _, own := range others {
			own.Close()
		}
	}
}
