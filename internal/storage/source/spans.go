package source

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Span is the half-open byte range [Begin, End) of a file.
type Span struct{ Begin, End int64 }

func (s Span) size() int64 { return s.End - s.Begin }

// clip truncates s to a file of the given size. It returns an empty span if s begins outside the file.
func (s Span) clip(size int64) Span {
	if s.Begin < 0 || s.Begin >= min(s.End, size) {
		return Span{}
	}
	return Span{s.Begin, min(s.End, size)}
}

// maxGap is the largest gap, in bytes, across which two byte ranges are merged into one request.
const maxGap = 1 << 10

// maxSectionSize is the size of the largest byte range that Sections loads into memory all at once.
const maxSectionSize = remote.MaxParallelRanges * RangeSize

// Concat returns a reader for the concatenation of the given byte ranges of r. If r is a remote file returned by
// Open, only those ranges are downloaded, with prefetching. Closing the reader does not close r.
func Concat(r io.ReaderAt, spans ...Span) io.ReadCloser {
	if remote, ok := r.(*remoteFile); ok {
		var joined []Span
		for _, s := range spans {
			joined = appendSpan(joined, s.clip(remote.file.Size))
		}
		return newSequentialReader(remote.reopen(), joined...)
	}
	var readers []io.Reader
	for _, s := range spans {
		readers = append(readers, newSpanReader(r, s))
	}
	return io.NopCloser(io.MultiReader(readers...))
}

// Sections is like Concat, but returns a separate reader for each span. The readers may be used concurrently until
// release is called. Small neighboring spans are fetched in a single request.
func Sections(r io.ReaderAt, spans []Span) (readers []io.Reader, release func()) {
	if remote, ok := r.(*remoteFile); ok {
		return remote.reopen().sections(slices.Clone(spans))
	}
	if file, ok := r.(*diskFile); ok && file.mount.Bucket {
		return file.bucketSections(spans)
	}
	for _, s := range spans {
		readers = append(readers, newSpanReader(r, s))
	}
	if file, ok := r.(*diskFile); ok && file.prefetchSections(readers) {
		return readers, acquireDecodeSlot(file.ctx)
	}
	return readers, func() {}
}

func (r *remoteFile) sections(spans []Span) ([]io.Reader, func()) {
	readers := make([]io.Reader, len(spans))
	var small []int
	var sequential []*sequentialReader
	streaming, maxSize := isStreaming(r.ctx), int64(maxSectionSize)
	if streaming {
		maxSize = streamRangeSize
	}
	for i := range spans {
		spans[i] = spans[i].clip(r.file.Size)
		if n := spans[i].size(); n == 0 || n > maxSize || r.mode == modePeek {
			s := newSequentialReader(r, appendSpan(nil, spans[i])...)
			readers[i], sequential = s, append(sequential, s)
		} else {
			small = append(small, i)
		}
	}
	slices.SortFunc(small, func(a, b int) int { return cmp.Compare(spans[a].Begin, spans[b].Begin) })
	var transfers []*transfer
	sem := make(chan struct{}, maxParallelSmallRanges)
	for len(small) > 0 {
		combined, n := spans[small[0]], 1
		for ; n < len(small) && spans[small[n]].Begin <= combined.End+maxGap && spans[small[n]].End <= combined.Begin+maxSize; n++ {
			combined.End = max(combined.End, spans[small[n]].End)
		}
		t := r.startTransfer(combined, sem)
		for _, i := range small[:n] {
			readers[i] = &transferReader{r.ctx, t, (*t.data)[spans[i].Begin-combined.Begin : spans[i].End-combined.Begin]}
		}
		transfers, small = append(transfers, t), small[n:]
	}
	releaseSlot := func() {}
	if sequential == nil && !streaming && !slices.ContainsFunc(transfers, func(t *transfer) bool { return t.wait(r.ctx) != nil }) {
		releaseSlot = acquireDecodeSlot(r.ctx)
	}
	return readers, func() {
		releaseSlot()
		r.Close()
		for _, s := range sequential {
			s.Close()
		}
		for _, t := range transfers {
			t.free()
		}
	}
}

// acquireDecodeSlot limits the number of concurrent decoders in a pipeline to about the number of CPU cores, because
// decoding takes several times as much memory as downloading. It waits for a slot and returns a function that
// releases it. After 10 seconds it proceeds without a slot, in case the other decoders are stuck.
func acquireDecodeSlot(ctx context.Context) (release func()) {
	cores := remote.Network.DecodeSlots.Get(ctx)
	select {
	case cores <- struct{}{}:
		return func() { <-cores }
	case <-time.After(10 * time.Second):
	case <-ctx.Done():
	}
	return func() {}
}

// transferReader reads a subrange of a background download. Reads block until the download has finished.
type transferReader struct {
	ctx      context.Context
	transfer *transfer
	unread   []byte
}

func (s *transferReader) Read(b []byte) (int, error) {
	if err := s.transfer.wait(s.ctx); err != nil {
		return 0, err
	} else if len(s.unread) == 0 {
		return 0, io.EOF
	}
	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}
