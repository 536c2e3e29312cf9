package bookmark

import (
	"cmp"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file defines a bookmark, which is the saved read position of a lane.
//
// A lane is one of a stream's parallel readers. In each pass, it reads a list of files, and shuffles their rows one
// window at a time. It transforms these input rows into output rows, which it numbers from 0 on and produces in
// chunks called sections.

// Bookmark says where in the files a section comes from, so that a resumed run can produce the section again.
//
// A bookmark without rows only marks the position from which the lane reads next. A lane gets one when it restarts
// after a change, such as a new transform.
type Bookmark struct {
	Lane int
	Position
	FirstRow int // the number of the section's first output row
	Rows     int // the number of output rows in the section
	Hash     int // a checksum of the section, for detecting a change; it includes a row kind: see RowKinds

	// Bookmarks that were saved by v0.2.0 lack the next three fields.
	WindowEnd    FileRow // the input row after the section's last window; zero in a bookmark without rows
	PackedLength int     // the number of tokens in a packed row, or 0 without packing
	Passed       int     // when the bookmark was saved, training had moved past all output rows below this number

	// IsRecent reports whether the bookmark is in the current format. Those of v0.3.0 and earlier lack the fields below.
	IsRecent      bool
	Deal          int      // how often the number of lanes had changed when the bookmark was made
	EarlierLosses Losses   // the documents that the lane dropped before the section
	SectionLosses Losses   // the documents that the lane dropped in the section
	Record        *Record  // the section's input rows that training has not received; nil in a bookmark without rows
	Backlog       *Backlog // the input rows left over from before a change; set only in a lane's first bookmark

	// Contents is set instead of Record for sections that this process has produced recently. It is never saved.
	Contents Contents
}

// HasRows reports whether the bookmark describes a section, rather than only a position.
func (b Bookmark) HasRows() bool { return b.Rows != 0 }

// End returns the number of the output row that follows the section.
func (b Bookmark) End() int { return b.FirstRow + b.Rows }

// HasWindowEnd reports whether b.WindowEnd is set.
func (b Bookmark) HasWindowEnd() bool { return b.WindowEnd != FileRow{} }

// TotalLosses returns the documents that the lane has dropped up to the end of the section.
func (b Bookmark) TotalLosses() Losses { return b.EarlierLosses.Plus(b.SectionLosses) }

// AfterChange adjusts a bookmark that was loaded for a changed stream. A bookmark in an old format does not count
// the documents that the change skips, so AfterChange records one skip of unknown size.
func (b Bookmark) AfterChange() Bookmark {
	if !b.IsRecent {
		b.EarlierLosses.UncountedSkips = 1
	}
	return b
}

// Agrees reports whether two bookmarks describe the same section.
func (b Bookmark) Agrees(other Bookmark) bool {
	sameStart := b.Position == other.Position && b.FirstRow == other.FirstRow
	sameSize := b.Rows == other.Rows && b.PackedLength == other.PackedLength
	return sameStart && sameSize && hashesMatch(b.Hash, other.Hash)
}

// These are the kinds of rows that a section can have. A section's kind is Bookmark.Hash modulo RowKinds.
const (
	TransformedRows = iota // the output of a transform
	PackedRows             // tokens that are packed into rows of a fixed length
	StoredRows             // the input rows, unmodified
	StoredWholeRows        // the input rows, read with shards.Options.Whole
	RowKinds               // the number of kinds
)

// hashesMatch reports whether two values of Bookmark.Hash may stand for the same rows.
func hashesMatch(a, b int) bool {
	kindA, kindB := a%RowKinds, b%RowKinds
	if kindA == kindB {
		return a == b
	}
	// Hashes of different kinds cannot be compared. StoredRows and StoredWholeRows are accepted anyway, because adding
	// or removing a collator in Python switches between them without changing the rows.
	isUnmodified := func(kind int) bool { return kind == StoredRows || kind == StoredWholeRows }
	return isUnmodified(kindA) && isUnmodified(kindB)
}

// Position is the place in the files at which a section begins. A lane can start reading there.
type Position struct {
	RangesLeft int // the unfinished file ranges of the lane's Backlog, including the current one; usually 0
	Pass       int
	File       int // the file in which the window begins, as an index in the files of the pass
	Row        int // the row of that file at which the window begins
	Offset     int // how many of the window's shuffled rows belong to earlier sections
}

// InBacklog reports whether the position is in the lane's backlog rather than in a regular pass.
func (p Position) InBacklog() bool { return p.RangesLeft > 0 }

// NextPass returns the start of the following pass.
func (p Position) NextPass() Position { return Position{Pass: p.Pass + 1} }

// WindowStart returns the first input row of the window.
func (p Position) WindowStart() FileRow { return FileRow{File: p.File, Row: p.Row} }

// FileRow identifies an input row. File is an index in the files that a lane reads in a pass.
type FileRow struct{ File, Row int }

// Compare orders rows by file, and then by row. It returns -1, 0 or 1.
func (r FileRow) Compare(other FileRow) int {
	return cmp.Or(cmp.Compare(r.File, other.File), cmp.Compare(r.Row, other.Row))
}

// Contents describes a section that this process has produced. A Record depends on the step at which the
// state is saved, so a running lane keeps this description, and builds the Record on demand.
type Contents interface {
	// Records returns the Record for the given undelivered output rows. It returns several versions, from the least
	// to the most detailed, so that a saved state can be kept small.
	Records(pending IntSet) []*Record
	// Pieces returns the number of documents, or parts of documents, in the section.
	Pieces() int
}

// MaxLanes is the maximum number of lanes in a stream.
const MaxLanes = 1 << 12

// Samples is the upper bound of the sample numbers of a stream: see sampler.LaneRows.
const Samples = MaxLanes * sampler.LaneRows
