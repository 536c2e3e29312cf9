package ipcfile

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// pageLoader requests several byte ranges of a memory-mapped file at once, and blocks until all of them are in
// memory.
type pageLoader func(parts ...[]byte) error

func (s *File) newPageLoader(ctx context.Context) pageLoader {
	pages := inflight.Pages{Limiter: inflight.FromContext(ctx)}
	return func(parts ...[]byte) error {
		for _, part := range parts {
			s.QueueRange(&pages, part)
		}
		return pages.Load(ctx)
	}
}

// QueueRange adds data to the prefetch list in pages. data is a slice of this file, or of the original file that it
// references.
func (s *File) QueueRange(pages *inflight.Pages, data []byte) {
	pages.Add(&s.file.Mapped, data)
	pages.Add(&s.original.Mapped, data)
}

// QueueTrailer adds the bytes that Intact reads to the prefetch list in pages. It only does so on remote mounts,
// where Open may not have read them.
func (s *File) QueueTrailer(pages *inflight.Pages) {
	if s.file.Mount.Remote {
		s.QueueRange(pages, s.Data[len(s.Data)-len(s.trailer):])
		_, header := s.lastHeader()
		s.QueueRange(pages, header)
	}
}

// QueueRowMetadata adds the offsets, validity bitmaps and nested arrays for rows [first, end) of v to the prefetch
// list in pages. totalRows is the number of rows in the record batch.
//
// The items of nested rows cannot be located until their offsets are read, so QueueRowMetadata assumes that all rows
// have about the same length, and adds a margin. A wrong guess only costs a page fault.
func (s *File) QueueRowMetadata(pages *inflight.Pages, v *Values, first, end, totalRows int) {
	s.QueueRange(pages, v.Offsets(first, end))
	if v.Conversion == nil {
		return
	}
	buffers := slices.Clone(v.Conversion.nestedBuffers)
	for _, m := range slices.Concat(v.Conversion.valueNulls, v.Conversion.rowNulls) {
		buffers = append(buffers, m.bits)
	}
	for _, b := range buffers {
		bytesPerRow := float64(len(b)) / float64(totalRows)
		margin := min(len(b)/32, 32<<10) + 8
		s.QueueRange(pages, b[max(0, int(bytesPerRow*float64(first))-margin):min(len(b), int(bytesPerRow*float64(end))+margin)])
	}
}
