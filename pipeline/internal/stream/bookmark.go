package stream

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// readPosition is where in the files a section begins. It is all that a producer needs to start
// there.
type readPosition struct {
	stretch int // the stretches of the backlog that are left, with this one; 0 after them
	pass    int
	file    int // in which the window begins: an index in the result of order.filesOf
	row     int // of that file, at which the window begins
	offset  int // of the section among the picked rows of the window
}

// fileRow is a row of one of the files that a lane has in a pass.
type fileRow struct{ file, row int }

// Bookmark says where a section begins in the files and in its lane, and what rows it had. A
// bookmark without rows is a jump: it says only where the lane goes on after a change. The fields
// are a stored format: see [Bookmark.String].
type Bookmark struct {
	lane int
	readPosition
	before int // the rows of the lane before the section
	rows   int // of the section
	hash   int // of the section

	// Earlier releases stored a short form without these fields. until is zero only in the short form
	// and in a jump.
	until  fileRow // the row after its last window
	length int     // of its rows, if they are packed
	passed int     // Start.Passed of the lane when the bookmark was saved: see Start.RewindToBookmarks

	// Earlier releases stored none of the following, so isRecent is false for their bookmarks.
	isRecent  bool
	deal      int    // how often the stream's lanes had changed: see Order.EarlierLanes
	losses    losses // of the lane, before the section
	ownLosses losses
	record    *record  // nil for a jump, and while the lane has the contents
	backlog   *backlog // of the lane. A cursor has it with the first bookmark, for as long as it is needed.

	contents *contents // is set for a while if this process has made the section, and isn't stored
}

// The numbers of fields in the forms of earlier releases.
const (
	shortFields = 8
	longFields  = 12
)

func (b *Bookmark) fields() []*int {
	return []*int{
		&b.lane, &b.pass, &b.file, &b.row, &b.offset, &b.before, &b.rows, &b.hash,
		&b.until.file, &b.until.row, &b.length, &b.passed,
		&b.stretch, &b.deal, &b.losses.leftOut, &b.losses.tooLong, &b.losses.uncounted, &b.ownLosses.leftOut, &b.ownLosses.tooLong,
	}
}

// String returns the stored form: the fields in base 36, separated by dots, and then the record and the
// backlog, each after a slash:
//
//	LANE.PASS.FILE.ROW.OFFSET.BEFORE.ROWS.HASH.ENDFILE.ENDROW.LENGTH.PASSED.STRETCH.DEAL.LOSSES/RECORD/BACKLOG
//
// LOSSES is five numbers: the documents that changes have left out before the section, those that were too long,
// the changes that weren't counted, and the first two for the section itself. RECORD and BACKLOG are empty, or base64
// of the bits of a [coder] and their CRC-32C. Bookmarks of v0.2.0 end after HASH, and those of v0.3.0 after PASSED.
func (b Bookmark) String() string {
	fields := b.fields()
	if !b.isRecent {
		fields = fields[:longFields]
	}
	var text []byte
	for _, n := range fields {
		text = append(strconv.AppendInt(text, int64(*n), 36), '.')
	}
	text = text[:len(text)-1]
	if !b.isRecent {
		return string(text)
	}
	return string(text) + "/" + cmp.Or(b.record, new(record)).text + "/" + cmp.Or(b.backlog, new(backlog)).text
}

// Size returns the length of the stored form.
func (b Bookmark) Size() int {
	texts := len(cmp.Or(b.record, new(record)).text) + len(cmp.Or(b.backlog, new(backlog)).text)
	b.record, b.backlog = nil, nil
	return len(b.String()) + texts
}

// ParseBookmark undoes Bookmark.String. A bookmark in the short form gets the given packed length.
func ParseBookmark(word string, length int) (b Bookmark, err error) {
	b.length = length
	parts := strings.Split(word, "/")
	numbers, fields := strings.Split(parts[0], "."), b.fields()
	b.isRecent = len(parts) == 3 && len(numbers) == len(fields)
	if !b.isRecent && (len(parts) > 1 || len(numbers) != shortFields && len(numbers) != longFields) {
		return b, fmt.Errorf("the bookmark %.80q has %d numbers in %d parts, instead of %d in 3", word, len(numbers), len(parts), len(fields))
	}
	for i, text := range numbers {
		n, numberErr := strconv.ParseUint(text, 36, 48)
		err = cmp.Or(err, numberErr)
		*fields[i] = int(n)
	}
	if b.isRecent && parts[1] != "" {
		b.record = &record{text: parts[1]}
		err = cmp.Or(err, decode(parts[1], b.record.code))
	}
	if b.isRecent && parts[2] != "" {
		b.backlog = &backlog{text: parts[2]}
		err = cmp.Or(err, decode(parts[2], b.backlog.code))
	}
	if err != nil {
		return b, fmt.Errorf("the bookmark %.80q is damaged: %w", word, err)
	}
	return b, nil
}

// startMark returns the bookmark of a lane that has given no row.
func (l *lane) startMark() Bookmark {
	return Bookmark{lane: l.number, isRecent: true, deal: len(l.order.EarlierLanes)}
}

// markOf returns the bookmark of a section that is complete.
func (l *lane) markOf(sec *laneSection) Bookmark {
	mark := l.startMark()
	mark.readPosition, mark.until = sec.readPosition, sec.until
	mark.before, mark.rows = sec.before, sec.end()-sec.before
	mark.hash = sec.hash
	mark.length = l.stream.length()
	mark.losses, mark.ownLosses = sec.losses, sec.ownLosses()
	if !mark.isJump() {
		mark.contents = l.stream.contentsOf(sec)
	}
	return mark
}

// Deal returns how often the stream's lanes had changed when the bookmark was made.
func (b Bookmark) Deal() int { return b.deal }

// AfterChange returns the bookmark of a stream that has changed. Earlier releases didn't count what they left out.
func (b Bookmark) AfterChange() Bookmark {
	if !b.isRecent {
		b.losses.uncounted = 1
	}
	return b
}

// IsRecent reports whether the bookmark is from a release that can go on with other lanes.
func (b Bookmark) IsRecent() bool { return b.isRecent }

func (b Bookmark) isJump() bool { return b.rows == 0 }

// end returns the row of the lane that follows the bookmark's section.
func (b Bookmark) end() int { return b.before + b.rows }

// Lane returns the number of the bookmark's lane.
func (b Bookmark) Lane() int { return b.lane }

// agrees reports whether two bookmarks describe the same section. It ignores the hashes if one is
// of storedRows and the other of storedWholeRows. A Python program switches between these when it
// gains or loses a collator, and that changes no row.
func (b Bookmark) agrees(other Bookmark) bool {
	form, otherForm := b.hash%forms, other.hash%forms
	if form != otherForm && min(form, otherForm) == storedRows {
		other.hash = b.hash
	}
	return b.readPosition == other.readPosition && b.before == other.before && b.rows == other.rows && b.hash == other.hash && b.length == other.length
}
