package bookmark

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file defines a bookmark, the saved position of a lane, and its text format.
//
// A lane is one of a stream's independent sequences of rows. In each pass it reads a list of files, shuffles
// them one window at a time, and outputs chunks of rows called sections. After a resume with a change, such as
// a new transform, it first reads a [Backlog] of leftover file ranges, called stretches.

// Position is the place in the files at which a section begins. A lane can start reading there without any
// other state.
type Position struct {
	Stretch int // how many stretches of the backlog are left, including this one; 0 after the backlog
	Pass    int
	File    int // the file in which the window begins, as an index in the files of the pass
	Row     int // the row of that file at which the window begins
	Offset  int // how many of the window's shuffled rows belong to earlier sections
}

// InBacklog reports whether the position is in the lane's backlog rather than in a regular pass.
func (p Position) InBacklog() bool { return p.Stretch > 0 }

// NextPass returns the start of the following pass.
func (p Position) NextPass() Position { return Position{Pass: p.Pass + 1} }

// FileRow identifies a stored row. File is an index in the files that a lane reads in a pass.
type FileRow struct{ File, Row int }

// Bookmark marks the start of a section, both in the files and in its lane. It also has a hash of the
// section, so that a resume can detect a change.
//
// A bookmark without rows is called a jump. It only marks the position at which the lane continues after a change.
//
// Bookmarks saved by earlier releases lack the fields that were added later, as marked below. The oldest format,
// from v0.2.0, is called the short form. See [Bookmark.String].
type Bookmark struct {
	Lane int
	Position
	Before int // the number of the section's first row in the lane
	Rows   int // the number of rows in the section
	Hash   int // a checksum of the section; its lowest two bits are a row kind, such as PackedRows

	// Added in v0.3.0. Until is zero only in the short form and in a jump.
	Until  FileRow // the stored row after the section's last window
	Length int     // the length of a packed row, or 0 without packing
	Passed int     // when the bookmark was saved, training had moved past all rows below this number

	// Added after v0.3.0.
	IsRecent  bool     // whether the bookmark has the fields below; false if v0.3.0 or earlier saved it
	Deal      int      // how often the number of lanes had changed when the bookmark was made
	Losses    Losses   // the documents that the lane has left out before the section
	OwnLosses Losses   // the documents that the section itself has left out
	Record    *Record  // the section's undelivered input rows; nil for a jump
	Backlog   *Backlog // set only in a lane's first bookmark, and only until the backlog is finished

	// Contents is set instead of Record for sections that this process has made recently. It is never stored.
	Contents Contents
}

// Contents describes a section that this process has made. A record depends on the step at which the
// cursor is saved, so a running lane keeps this description, and builds the record on demand.
type Contents interface {
	// Records returns the record for the given undelivered rows of the lane, in each level of detail.
	Records(pending Runs) []*Record
	// Pieces returns the number of documents, or parts of documents, that it describes.
	Pieces() int
}

// The numbers of fields in the forms of earlier releases.
const (
	shortFields = 8  // v0.2.0
	longFields  = 12 // v0.3.0
)

// fields returns pointers to the numeric fields, in their stored order.
func (b *Bookmark) fields() []*int {
	return []*int{
		&b.Lane, &b.Pass, &b.File, &b.Row, &b.Offset, &b.Before, &b.Rows, &b.Hash,
		&b.Until.File, &b.Until.Row, &b.Length, &b.Passed,
		&b.Stretch, &b.Deal, &b.Losses.LeftOut, &b.Losses.TooLong, &b.Losses.Uncounted, &b.OwnLosses.LeftOut, &b.OwnLosses.TooLong,
	}
}

// String returns the stored form: the fields in base 36, separated by dots, and then the record and the
// backlog, each after a slash:
//
//	LANE.PASS.FILE.ROW.OFFSET.BEFORE.ROWS.HASH.ENDFILE.ENDROW.LENGTH.PASSED.STRETCH.DEAL.LOSSES/RECORD/BACKLOG
//
// LOSSES is the three fields of Losses, followed by OwnLosses.LeftOut and OwnLosses.TooLong. RECORD and
// BACKLOG are either empty or the output of encode. Bookmarks of v0.2.0 end after HASH, and those of v0.3.0
// after PASSED.
func (b Bookmark) String() string {
	fields := b.fields()
	if !b.IsRecent {
		fields = fields[:longFields]
	}
	var text []byte
	for _, n := range fields {
		text = append(strconv.AppendInt(text, int64(*n), 36), '.')
	}
	text = text[:len(text)-1] // remove the last dot
	if !b.IsRecent {
		return string(text)
	}
	record, backlog := b.encodedParts()
	return string(text) + "/" + record + "/" + backlog
}

// encodedParts returns the stored forms of the record and the backlog, or "" for one that is nil.
func (b Bookmark) encodedParts() (record, backlog string) {
	if b.Record != nil {
		record = b.Record.text
	}
	if b.Backlog != nil {
		backlog = b.Backlog.text
	}
	return record, backlog
}

// Size returns the length of the stored form.
func (b Bookmark) Size() int {
	record, backlog := b.encodedParts()
	b.Record, b.Backlog = nil, nil // avoid copying these long strings
	return len(b.String()) + len(record) + len(backlog)
}

// Parse reads the result of [Bookmark.String]. The short form has no packed length, so such a bookmark
// gets the given one.
func Parse(word string, length int) (b Bookmark, err error) {
	b.Length = length
	parts := strings.Split(word, "/") // the numbers, the record and the backlog
	numbers := strings.Split(parts[0], ".")
	fields := b.fields()
	b.IsRecent = len(parts) == 3 && len(numbers) == len(fields)
	isOldFormat := len(parts) == 1 && (len(numbers) == shortFields || len(numbers) == longFields)
	if !b.IsRecent && !isOldFormat {
		return b, fmt.Errorf("invalid stream read position %.80q: wrong number of fields", word)
	}
	for i, text := range numbers {
		n, numberErr := strconv.ParseUint(text, 36, 48)
		err = cmp.Or(err, numberErr)
		*fields[i] = int(n)
	}
	if b.IsRecent && parts[1] != "" {
		b.Record = &Record{text: parts[1]}
		err = cmp.Or(err, decode(parts[1], b.Record.code))
	}
	if b.IsRecent && parts[2] != "" {
		b.Backlog = &Backlog{text: parts[2]}
		err = cmp.Or(err, decode(parts[2], b.Backlog.code))
	}
	if err != nil {
		return b, fmt.Errorf("invalid stream read position %.80q: %w", word, err)
	}
	return b, nil
}

// AfterChange adjusts a bookmark that was loaded for a changed stream. Earlier releases didn't count the
// documents that a change left out, so it marks the losses of their bookmarks as unknown.
func (b Bookmark) AfterChange() Bookmark {
	if !b.IsRecent {
		b.Losses.Uncounted = 1 // the number of changes that left out an unknown number of documents
	}
	return b
}

// IsJump reports whether the bookmark has no rows, and so only marks the position at which its lane continues.
func (b Bookmark) IsJump() bool { return b.Rows == 0 }

// HasWindowEnd reports whether b.Until is set. It is not set in a jump, or in a bookmark saved by v0.2.0.
func (b Bookmark) HasWindowEnd() bool { return b.Until != FileRow{} }

// End returns the row of the lane that follows the bookmark's section.
func (b Bookmark) End() int { return b.Before + b.Rows }

// Agrees reports whether two bookmarks describe the same section: the same start, size and hash.
//
// There is one exception. The lowest two bits of a hash are the section's row kind (see the constants below). Adding
// or removing a collator in Python switches the kind between StoredRows and StoredWholeRows. That changes the hash
// but not the rows, so the hashes are ignored if one bookmark has each of these kinds.
func (b Bookmark) Agrees(other Bookmark) bool {
	kind, otherKind := b.Hash%RowKinds, other.Hash%RowKinds
	isStored := func(kind int) bool { return kind == StoredRows || kind == StoredWholeRows }
	ignoreHash := kind != otherKind && isStored(kind) && isStored(otherKind)
	if b.Hash != other.Hash && !ignoreHash {
		return false
	}
	sameStart := b.Position == other.Position && b.Before == other.Before
	sameSize := b.Rows == other.Rows && b.Length == other.Length
	return sameStart && sameSize
}

// These are the kinds of rows that a section can have. The lowest two bits of Bookmark.Hash store the
// kind. RowKinds is their number.
const (
	TransformedRows = iota
	PackedRows
	StoredRows
	StoredWholeRows // see shards.Options.Whole
	RowKinds
)

// MaxLanes is the maximum number of lanes in a stream.
const MaxLanes = 1 << 12

// Samples is the upper bound of the sample numbers of a stream: see sampler.LaneRows.
const Samples = MaxLanes * sampler.LaneRows
