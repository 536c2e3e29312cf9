package webdataset

import (
	"archive/tar"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// This file detects archives whose rows differ from those that v0.12.0 read, and reports a correction for them (see
// package correction). Otherwise a checkpoint from that release would resume at the wrong rows.

// noteClutter records the correction for omitting m, if v0.12.0 read it.
func (m *tarMember) noteClutter(notes note.Sink) {
	if m.kind == tar.TypeReg && m.segment == 0 {
		notes.Correct(correction.TarClutter)
	}
}
