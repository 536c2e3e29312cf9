package bookmark

import (
	"cmp"

	"github.com/shardfeed/shardfeed/internal/engine/endless"
)

// This file defines a bookmark, which is the saved read position of a lane.
//
// A lane is one of a stream's parallel readers. In each pass, it reads a list of files, and shuffles their rows one
// window at a time. It transforms these input rows into output rows, which it numbers from 0 on and produces in chunks.

// Bookmark is the saved read position of a lane, one of a stream's parallel readers. It maps a chunk of output rows to
// its location in the files, so that a resumed run can reproduce the chunk.
//
// A bookmark with no rows records only where to read next. One is created when a lane restarts because the stream has
// changed, for example to use a new transform.
type Bookmark struct {
	Lane int
	Position
	FirstRow int // the number of the chunk's first output row
	Rows     int // the number of output rows in the chunk
	Hash     int // a checksum for detecting changed rows; its two low bits are a tag such as PackedRows

	// WindowEnd and Passed may be unknown in a loaded bookmark: see HasWindowEnd.
	WindowEnd    FileRow // the input row after the chunk's last window; zero in a bookmark without rows
	PackedLength int     // the number of tokens in a packed row, or 0 without packing
	Passed       int     // when the bookmark was saved, training had moved past all output rows below this number

	// TracksInputs is false if the fields below are unknown, which happens only in a loaded bookmark: see migrate.go.
	TracksInputs     bool
	LaneCountChanges int            // how many times the number of lanes had changed when the bookmark was made
	EarlierDrops     DropCounts     // the documents that the lane dropped before the chunk
	ChunkDrops       DropCounts     // the documents that the lane dropped in the chunk
	PendingInputs    *PendingInputs // the chunk's input rows that training has not received; nil in a bookmark without rows
	Backlog          *Backlog       // the input rows left unread when the stream changed; set only in a lane's first bookmark

	// Contents is set instead of PendingInputs for chunks that this process has produced recently. It is never saved.
	Contents Contents
}

// HasRows reports whether b describes a chunk of output rows, as opposed to only a file position.
func (b Bookmark) HasRows() bool { return b.Rows != 0 }

// End returns one past the number of the last output row that b covers.
func (b Bookmark) End() int { return b.FirstRow + b.Rows }

// HasWindowEnd reports whether b records where its shuffle window ends in the files.
func (b Bookmark) HasWindowEnd() bool { return b.WindowEnd != FileRow{} }

// TotalDrops returns the cumulative counts of dropped documents, up to and including the rows that b covers.
func (b Bookmark) TotalDrops() DropCounts { return b.EarlierDrops.Plus(b.ChunkDrops) }

// Matches reports whether b and other describe the same output rows: their positions and sizes are equal, and their
// hashes match.
func (b Bookmark) Matches(other Bookmark) bool {
	sameStart := b.Position == other.Position && b.FirstRow == other.FirstRow
	sameSize := b.Rows == other.Rows && b.PackedLength == other.PackedLength
	return sameStart && sameSize && hashesMatch(b.Hash, other.Hash)
}

// These tags indicate how a stream's output rows were produced. The tag is stored in the two low bits of Bookmark.Hash.
const (
	TransformedRows = iota // the output of a transform
	PackedRows             // tokens that are packed into rows of a fixed length
	StoredRows             // the input rows, unmodified
	StoredWholeRows        // the input rows, read with storage.Options.Whole
	NumRowKinds            // the number of kinds
)

// hashesMatch reports whether two Bookmark.Hash values are equal. It also returns true if they hash untransformed rows
// in two different representations, since such hashes cannot be compared.
func hashesMatch(a, b int) bool {
	kindA, kindB := a%NumRowKinds, b%NumRowKinds
	if kindA == kindB {
		return a == b
	}
	// Hashes of different kinds cannot be compared. StoredRows and StoredWholeRows are accepted anyway, because adding
	// or removing a collator in Python switches between them without changing the rows.
	isUnmodified := func(kind int) bool { return kind == StoredRows || kind == StoredWholeRows }
	return isUnmodified(kindA) && isUnmodified(kindB)
}

// Position is a location in a stream's files from which reading can resume. It identifies a shuffle window and an
// offset into the window's shuffled rows.
type Position struct {
	RangesLeft int // the unfinished file ranges of the lane's Backlog, including the current one; usually 0
	Pass       int
	File       int // the file in which the window begins, as an index in the files of the pass
	Row        int // the row of that file at which the window begins
	Offset     int // how many of the window's shuffled rows belong to earlier chunks
}

// InBacklog reports whether p points into the backlog, the rows left unread when a run resumed with a changed stream.
func (p Position) InBacklog() bool { return p.RangesLeft > 0 }

// NextPass returns the position at the start of the next pass over the files.
func (p Position) NextPass() Position { return Position{Pass: p.Pass + 1} }

// WindowStart returns the file and row at which p's shuffle window begins.
func (p Position) WindowStart() FileRow { return FileRow{File: p.File, Row: p.Row} }

// FileRow identifies an input row by file and row number. File is an index into the list of files being read.
type FileRow struct{ File, Row int }

// Compare orders rows by file, and then by row. It returns -1, 0 or 1.
func (r FileRow) Compare(other FileRow) int {
	return cmp.Or(cmp.Compare(r.File, other.File), cmp.Compare(r.Row, other.Row))
}

// Contents maps a chunk of output rows back to the input rows that produced them. Which inputs are still pending
// depends on the step at which a checkpoint is saved, so the stream keeps this mapping and computes them on demand.
type Contents interface {
	// PendingVariants lists the input rows that produced the given undelivered output rows. It returns several
	// versions, from the least to the most detailed, so that a checkpoint can be kept small.
	PendingVariants(pending IntSet) []*PendingInputs
	// NumPieces returns the number of documents, or parts of documents, in the chunk.
	NumPieces() int
}

// MaxLanes is the maximum number of lanes (parallel readers) in a stream.
const MaxLanes = 1 << 12

// MaxSamples is the exclusive upper bound on a stream's sample indices. See endless.LaneRows.
const MaxSamples = MaxLanes * endless.LaneRows
