package ipcfile

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// pageLoader requests several byte ranges of a memory-mapped file at once, and blocks until all of them are in
// memory.
type loader func(parts ...[]byte) error

func (s *File) loader(ctx context.Context) loader {
	pages := inflight.Pages{Limiter: inflight.Of(ctx)}
	return func(parts ...[]byte) error {
		for _, part := range parts {
			s.Announce(&pages, part)
		}
		return pages.Load(ctx)
	}
}

// QueueRange adds data to the prefetch list in pages. data is a slice of this file, or of the original file that it
// references.
func (s *File) Announce(pages *inflight.Pages, part []byte) {
	pages.Add(&s.file.Mapped, part)
	pages.Add(&s.original.Mapped, part)
}

// QueueTrailer adds the bytes that Intact reads to the prefetch list in pages. It only does so on remote mounts,
// where Open may not have read them.
func (s *File) AnnounceEnd(pages *inflight.Pages) {
	if s.file.Mount.Remote {
		s.Announce(pages, s.Data[len(s.Data)-len(s.end):])
		_, header := s.lastHeader()
		s.Announce(pages, header)
	}
}

// QueueRowMetadata adds the offsets, validity bitmaps and nested arrays for rows [first, end) of v to the prefetch
// list in pages. totalRows is the number of rows in the record batch.
//
// The items of nested rows cannot be located until their offsets are read, so QueueRowMetadata assumes that all rows
// have about the same length, and adds a margin. A wrong guess only costs a page fault.
func (s *File) AnnounceRows(pages *inflight.Pages, v *Values, first, end, all int) {
	s.Announce(pages, v.Offsets(first, end))
	if v.Converted == nil {
		return
	}
	buffers := slices.Clone(v.Converted.nested)
	for _, m := range slices.Concat(v.Converted.nulls, v.Converted.absent) {
		buffers = append(buffers, m.bits)
	}
	for _, b := range buffers {
		each := float64(len(b)) / float64(all)
		margin := min(len(b)/32, 32<<10) + 8
		s.Announce(pages, b[max(0, int(each*float64(first))-margin):min(len(b), int(each*float64(end))+margin)])
	}
}
