package webdataset

import (
	"archive/tar"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// This file recognizes the archives that v0.12.0 read differently, so that a position which
// it has saved is not applied to other rows. See package correction.

// noteClutter records the correction for omitting m, if v0.12.0 read it.
func (m *tarMember) noteClutter(notes note.Sink) {
	if m.kind == tar.TypeReg && m.segment == 0 {
		notes.Correct(correction.TarClutter)
	}
}
