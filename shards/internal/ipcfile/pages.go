package ipcfile

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// loader waits until some parts of a file are in memory. It asks for all of them at once.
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

// Announce adds a part of the file or of its original to the pages that will be read.
func (s *File) Announce(pages *inflight.Pages, part []byte) {
	pages.Add(&s.file.Mapped, part)
	pages.Add(&s.original.Mapped, part)
}

// AnnounceEnd announces the bytes that Intact reads, if opening may not have read them.
func (s *File) AnnounceEnd(pages *inflight.Pages) {
	if s.file.Mount.Remote {
		s.Announce(pages, s.Data[len(s.Data)-len(s.end):])
		_, header := s.lastHeader()
		s.Announce(pages, header)
	}
}

// AnnounceRows announces what is read of the rows from first up to end besides their values: offsets, nulls and
// nested arrays. The record batch has all rows.
//
// The items of nested rows can't be located until their offsets are read. So it assumes that rows are about
// equally long, and adds a margin. A wrong guess only costs a page fault.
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
