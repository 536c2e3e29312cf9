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
	maxCachedBytes       = 128 << 20
	guaranteedCacheBytes = 1 << 20
)

// cachedBytes is the total memory used by all range caches in the process.
var cachedBytes atomic.Int64

// readMode describes how a file is being read, which determines how much is prefetched and cached.
type readMode int

const (
	modeFinal readMode = iota // the data will not be read again
	modeScan                  // the file is read to the end, and may be read again
	modePeek                  // a small portion is read now, and will be read again
)

type readModeKey struct{}

// WithPeeking returns a context for reading only the header or first rows of a file. Remote files are fetched in
// small ranges, which are cached for later reads.
func WithPeeking(ctx context.Context) context.Context {
	return context.WithValue(ctx, readModeKey{}, modePeek)
}

// WithScanning returns a context for reading files that may soon be read again. The downloaded bytes are cached for
// the second pass, up to maxCachedBytes.
func WithScanning(ctx context.Context) context.Context {
	if isStreaming(ctx) {
		return ctx
	}
	return context.WithValue(ctx, readModeKey{}, max(modeScan, readModeOf(ctx)))
}

func readModeOf(ctx context.Context) readMode {
	p, _ := ctx.Value(readModeKey{}).(readMode)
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
	mu            sync.Mutex
	ranges        map[fileKey][]*cachedRange // sorted by offset, and non-overlapping
	evictionQueue lists.List                 // all *cachedRange values, oldest first
	bytes         int
}

type cachedRange struct {
	file      fileKey
	off       int64
	data      []byte
	isPeeked  bool // whether it was read while peeking, so that many readers may need it (like an archive's directory)
	queueElem *lists.Element
}

func (p *cachedRange) end() int64 { return p.off + int64(len(p.data)) }

// memoryUsage returns the approximate number of bytes that p occupies, including bookkeeping overhead.
func (p *cachedRange) memoryUsage() int { return len(p.data) + 256 }

// findOverlapping returns the cached ranges of file that overlap s, and the index of the first one in k.ranges[file].
// The caller must hold k.mu.
func (k *rangeCache) findOverlapping(file fileKey, s Span) (ranges []*cachedRange, first int) {
	all := k.ranges[file]
	first, _ = slices.BinarySearchFunc(all, s.Begin+1, func(p *cachedRange, at int64) int { return cmp.Compare(p.end(), at) })
	last, _ := slices.BinarySearchFunc(all, s.End, func(p *cachedRange, at int64) int { return cmp.Compare(p.off, at) })
	return slices.Clone(all[first:last]), first
}

// add caches a copy of b, which was read from file at offset off. It replaces any cached ranges that overlap b.
func (k *rangeCache) add(file fileKey, b []byte, off int64, peeked bool) {
	p := &cachedRange{file: file, off: off, data: slices.Clone(b), isPeeked: peeked}
	k.mu.Lock()
	defer k.mu.Unlock()
	old, at := k.findOverlapping(file, Span{off, p.end()})
	for _, p := range old {
		k.remove(p)
	}
	if k.ranges == nil {
		k.ranges = map[fileKey][]*cachedRange{}
	}
	k.ranges[file], p.queueElem = slices.Insert(k.ranges[file], at, p), k.evictionQueue.PushBack(p)
	k.bytes += p.memoryUsage()
	cachedBytes.Add(int64(p.memoryUsage()))
	for k.bytes > guaranteedCacheBytes && cachedBytes.Load() > maxCachedBytes {
		k.remove(k.evictionQueue.Front().Value.(*cachedRange))
	}
}

func (k *rangeCache) remove(p *cachedRange) {
	_, at := k.findOverlapping(p.file, Span{p.off, p.end()})
	k.ranges[p.file] = slices.Delete(k.ranges[p.file], at, at+1)
	if len(k.ranges[p.file]) == 0 {
		delete(k.ranges, p.file)
	}
	k.evictionQueue.Remove(p.queueElem)
	k.bytes -= p.memoryUsage()
	cachedBytes.Add(-int64(p.memoryUsage()))
}

// read fills b with the cached data of file at offset off, and returns the byte ranges that must still be downloaded.
// If isFinalRead is set, it evicts the ranges that lie entirely within b, except those cached by header reads
// (modePeek).
func (k *rangeCache) read(file fileKey, b []byte, off int64, isFinalRead bool) (missing []Span) {
	k.mu.Lock()
	defer k.mu.Unlock()
	at, end := off, off+int64(len(b))
	ranges, _ := k.findOverlapping(file, Span{off, end})
	for _, p := range ranges {
		isEvictable := isFinalRead && !p.isPeeked
		isFullyRead := p.off >= off && p.end() <= end
		if isEvictable && isFullyRead {
			k.remove(p)
		}
		if p.end() < end && int64(len(p.data))*128 < p.off-at {
			missing = appendSpan(missing, Span{at, p.end()}) // this small range isn't worth splitting the request
		} else {
			missing = appendSpan(missing, Span{at, p.off})
			copy(b[max(0, p.off-off):], p.data[max(0, off-p.off):])
		}
		at = p.end()
	}
	return appendSpan(missing, Span{at, end})
}

// appendSpan appends s to spans, merging it with the last span if they are adjacent. It ignores an empty span.
func appendSpan(spans []Span, s Span) []Span {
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
	k.ranges, k.bytes = nil, 0
	k.evictionQueue.Init()
}
