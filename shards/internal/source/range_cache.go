package source

import (
	"cmp"
	lists "container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// maxCachedBytes limits the memory of the bytes that all data sets of the process keep. Each may keep
// leastCachedBytes in any case.
const (
	maxCachedBytes   = 128 << 20
	leastCachedBytes = 1 << 20
)

// cachedBytes is the memory of all range caches.
var cachedBytes atomic.Int64

// purpose says why a file is read.
type purpose int

const (
	using    purpose = iota // for the last time
	scanning                // to its end, and perhaps again
	peeking                 // in part, and later again
)

type purposeKey struct{}

// Peeking returns a context for reading headers and first rows. Remote files are fetched in small
// pieces, which later reads use again.
func Peeking(ctx context.Context) context.Context {
	return context.WithValue(ctx, purposeKey{}, peeking)
}

// Scanning returns a context for files that may soon be read again. The second reading reuses the
// downloaded bytes, as far as they fit into maxCachedBytes.
func Scanning(ctx context.Context) context.Context {
	if isStreaming(ctx) {
		return ctx
	}
	return context.WithValue(ctx, purposeKey{}, max(scanning, purposeOf(ctx)))
}

func purposeOf(ctx context.Context) purpose {
	p, _ := ctx.Value(purposeKey{}).(purpose)
	return p
}

// fileKey identifies the content of a remote file.
type fileKey struct {
	name, address, tag string
	size               int64
}

func (f File) key() fileKey { return fileKey{f.Name, f.address, f.Tag, f.Size} }

// rangeCache has ranges of remote files that will be read again. The oldest ones are evicted first.
type rangeCache struct {
	mu     sync.Mutex
	pieces map[fileKey][]*piece // in order, and without overlap
	ages   lists.List           // of *piece
	bytes  int
}

type piece struct {
	file   fileKey
	off    int64
	data   []byte
	peeked bool // whether many parts may need it, as the directory of an archive
	age    *lists.Element
}

func (p *piece) end() int64 { return p.off + int64(len(p.data)) }

// memory includes the bookkeeping.
func (p *piece) memory() int { return len(p.data) + 256 }

// within returns the pieces that overlap a span, and the index of the first.
func (k *rangeCache) within(file fileKey, s Span) (pieces []*piece, first int) {
	all := k.pieces[file]
	first, _ = slices.BinarySearchFunc(all, s.Begin+1, func(p *piece, at int64) int { return cmp.Compare(p.end(), at) })
	last, _ := slices.BinarySearchFunc(all, s.End, func(p *piece, at int64) int { return cmp.Compare(p.off, at) })
	return slices.Clone(all[first:last]), first
}

// add keeps a copy of the bytes at off, in place of the pieces that overlap them.
func (k *rangeCache) add(file fileKey, b []byte, off int64, peeked bool) {
	p := &piece{file: file, off: off, data: slices.Clone(b), peeked: peeked}
	k.mu.Lock()
	defer k.mu.Unlock()
	old, at := k.within(file, Span{off, p.end()})
	for _, p := range old {
		k.remove(p)
	}
	if k.pieces == nil {
		k.pieces = map[fileKey][]*piece{}
	}
	k.pieces[file], p.age = slices.Insert(k.pieces[file], at, p), k.ages.PushBack(p)
	k.bytes += p.memory()
	cachedBytes.Add(int64(p.memory()))
	for k.bytes > leastCachedBytes && cachedBytes.Load() > maxCachedBytes {
		k.remove(k.ages.Front().Value.(*piece))
	}
}

func (k *rangeCache) remove(p *piece) {
	_, at := k.within(p.file, Span{p.off, p.end()})
	if k.pieces[p.file] = slices.Delete(k.pieces[p.file], at, at+1); len(k.pieces[p.file]) == 0 {
		delete(k.pieces, p.file)
	}
	k.ages.Remove(p.age)
	k.bytes -= p.memory()
	cachedBytes.Add(-int64(p.memory()))
}

// read copies what it has of the bytes at off to b, and returns the spans to fetch. If last is
// true, it drops the scanned pieces that b has in full.
func (k *rangeCache) read(file fileKey, b []byte, off int64, last bool) (missing []Span) {
	k.mu.Lock()
	defer k.mu.Unlock()
	at, end := off, off+int64(len(b))
	pieces, _ := k.within(file, Span{off, end})
	for _, p := range pieces {
		if last && !p.peeked && p.off >= off && p.end() <= end {
			k.remove(p)
		}
		if p.end() < end && int64(len(p.data))*128 < p.off-at {
			missing = extend(missing, Span{at, p.end()}) // it isn't worth another request
		} else {
			missing = extend(missing, Span{at, p.off})
			copy(b[max(0, p.off-off):], p.data[max(0, off-p.off):])
		}
		at = p.end()
	}
	return extend(missing, Span{at, end})
}

// extend appends a span unless it is empty, and joins it to the last one if they touch.
func extend(spans []Span, s Span) []Span {
	switch last := len(spans) - 1; {
	case s.Begin >= s.End:
	case last >= 0 && spans[last].End == s.Begin:
		spans[last].End = s.End
	default:
		spans = append(spans, s)
	}
	return spans
}

func (k *rangeCache) clear() {
	k.mu.Lock()
	defer k.mu.Unlock()
	cachedBytes.Add(-int64(k.bytes))
	k.pieces, k.bytes = nil, 0
	k.ages.Init()
}
