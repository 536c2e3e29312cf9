package webdataset

import (
	"archive/tar"
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// This file recognizes the archives that v0.12.0 read differently, so that a position which
// it has saved is not applied to other rows. See format.NoteCorrection.

// noteClutter records the correction for omitting m, if v0.12.0 read it.
func (m *tarMember) noteClutter(ctx context.Context) {
	if m.kind == tar.TypeReg && m.segment == 0 {
		format.NoteCorrection(ctx, "clutter in a tar archive, such as Thumbs.db or README.txt, is no longer read")
	}
}
