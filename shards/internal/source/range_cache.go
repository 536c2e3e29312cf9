package source

import (
	"cmp"
	lists "container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// maxCachedBytes limits the total memory of all range caches in the process. Even above that limit, each dataset may
// keep up to guaranteedCacheBytes.
const (
	maxCachedBytes   = 128 << 20
	leastCachedBytes = 1 << 20
)

// cachedBytes is the total memory used by all range caches in the process.
var cachedBytes atomic.Int64

// readMode describes how a file is being read, which determines how much is prefetched and cached.
type purpose int

const (
	using    purpose = iota // the data will not be read again
	scanning                // the file is read to the end, and may be read again
	peeking                 // a small portion is read now, and will be read again
)

type purposeKey struct{}

// WithPeeking returns a context for reading only the header or first rows of a file. Remote files are fetched in
// small ranges, which are cached for later reads.
func Peeking(ctx context.Context) context.Context {
	return context.WithValue(ctx, purposeKey{}, peeking)
}

// WithScanning returns a context for reading files that may soon be read again. The downloaded bytes are cached for
// the second pass, up to maxCachedBytes.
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

// fileKey identifies one version of a file.
type fileKey struct {
	name, address, tag string
	size               int64
}

func (f File) key() fileKey { return fileKey{f.Name, f.address, f.Tag, f.Size} }

// rangeCache is an in-memory cache of byte ranges of remote files. The oldest ranges are evicted first.
type rangeCache struct {
	mu     sync.Mutex
	pieces map[fileKey][]*piece // sorted by offset, and non-overlapping
	ages   lists.List           // all *cachedRange values, oldest first
	bytes  int
}

type piece struct {
	file   fileKey
	off    int64
	data   []byte
	peeked bool // whether it was read while peeking, so that many readers may need it (like an archive's directory)
	age    *lists.Element
}

func (p *piece) end() int64 { return p.off + int64(len(p.data)) }

// memoryUsage returns the approximate number of bytes that p occupies, including bookkeeping overhead.
func (p *piece) memory() int { return len(p.data) + 256 }

// findOverlapping returns the cached ranges of file that overlap s, and the index of the first one in k.ranges[file].
// The caller must hold k.mu.
func (k *rangeCache) within(file fileKey, s Span) (pieces []*piece, first int) {
	all := k.pieces[file]
	first, _ = slices.BinarySearchFunc(all, s.Begin+1, func(p *piece, at int64) int { return cmp.Compare(p.end(), at) })
	last, _ := slices.BinarySearchFunc(all, s.End, func(p *piece, at int64) int { return cmp.Compare(p.off, at) })
	return slices.Clone(all[first:last]), first
}

// add caches a copy of b, which was read from file at offset off. It replaces any cached ranges that overlap b.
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
	k.pieces[p.file] = slices.Delete(k.pieces[p.file], at, at+1)
	if len(k.pieces[p.file]) == 0 {
		delete(k.pieces, p.file)
	}
	k.ages.Remove(p.age)
	k.bytes -= p.memory()
	cachedBytes.Add(-int64(p.memory()))
}

// read fills b with the cached data of file at offset off, and returns the byte ranges that must still be downloaded.
// If isFinalRead is set, it evicts the ranges that lie entirely within b, except those cached by header reads
// (modePeek).
func (k *rangeCache) read(file fileKey, b []byte, off int64, last bool) (missing []Span) {
	k.mu.Lock()
	defer k.mu.Unlock()
	at, end := off, off+int64(len(b))
	pieces, _ := k.within(file, Span{off, end})
	for _, p := range pieces {
		isEvictable := last && !p.peeked
		isFullyRead := p.off >= off && p.end() <= end
		if isEvictable && isFullyRead {
			k.remove(p)
		}
		if p.end() < end && int64(len(p.data))*128 < p.off-at {
			missing = extend(missing, Span{at, p.end()}) // this small range isn't worth splitting the request
		} else {
			missing = extend(missing, Span{at, p.off})
			copy(b[max(0, p.off-off):], p.data[max(0, off-p.off):])
		}
		at = p.end()
	}
	return extend(missing, Span{at, end})
}

// appendSpan appends s to spans, merging it with the last span if they are adjacent. It ignores an empty span.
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
