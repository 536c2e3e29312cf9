package stream

import (
	"cmp"
	"fmt"
	"slices"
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
// backlog, each after a slash.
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

// bookmarks are the bookmarks of one lane, sorted by their first rows.
type bookmarks []Bookmark

// keptBookmarks is how many old bookmarks a lane keeps behind the rows that it may still need. A
// cursor that is being saved lags behind the lane by the steps that were read ahead.
const keptBookmarks = 64

// at returns the last bookmark that begins at or before a row of the lane.
func (all bookmarks) at(row int) (Bookmark, bool) {
	next, _ := all.search(row + 1)
	if next == 0 {
		return Bookmark{}, false
	}
	return all[next-1], true
}

func (all bookmarks) search(before int) (int, bool) {
	return slices.BinarySearchFunc(all, before, func(b Bookmark, before int) int { return cmp.Compare(b.before, before) })
}

// with adds a bookmark, or replaces the one that begins at the same row.
func (all bookmarks) with(b Bookmark) bookmarks {
	i, found := all.search(b.before)
	if found {
		all[i] = b
		return all
	}
	return slices.Insert(all, i, b)
}

// keptPieces limits the contents of those old bookmarks, apart from the latest.
const keptPieces = 1 << 14

// from drops the bookmarks that begin before a row, except the last keptBookmarks of them.
func (all bookmarks) from(row int) bookmarks {
	i, _ := all.search(row)
	pieces := 0
	for k := i - 2; k >= 0 && all[k].contents != nil; k-- {
		if pieces += len(all[k].contents.pieces); pieces > keptPieces {
			all[k].contents = nil
		}
	}
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// backlog returns the backlog of the lane, which the first bookmark has if there is one.
func (all bookmarks) backlog() backlog {
	if len(all) == 0 || all[0].backlog == nil {
		return backlog{}
	}
	return *all[0].backlog
}

// cover reports whether the bookmarks tell which window a lane is in after it has given so many
// rows. The last of these rows may lie up to tolerance rows beyond the end of a bookmarked section.
func (all bookmarks) cover(rows, tolerance int) bool {
	if rows == 0 || len(all) > 0 && all[0].before == rows {
		return true
	}
	mark, ok := all.at(rows - 1)
	return ok && rows <= mark.end()+tolerance
}

// current returns the bookmarks of the sections that have the rows from passed-1 to reached-1: see
// Start. It leaves out later sections, because timing decides whether they exist yet. The exception
// is a lane that has given no row since a jump: it needs the bookmark that begins at passed.
func (all bookmarks) current(passed, reached int, afterChange bool) bookmarks {
	first, _ := all.search(passed)
	end, _ := all.search(reached)
	if first > 0 {
		first--
	} else if len(all) > 0 && all[0].before == passed && afterChange {
		end = max(end, 1)
	}
	return slices.Clone(all[first:end])
}

// mostEssential limits the bookmarks that a cursor has for one lane in any case, and that a check compares.
const mostEssential = 6

// isEssential reports whether bookmark i of the current ones is the first, or one of the last.
func (all bookmarks) isEssential(i int) bool { return i == 0 || i > len(all)-mostEssential }

func (all bookmarks) essential() (some bookmarks) {
	for i, mark := range all {
		if all.isEssential(i) {
			some = append(some, mark)
		}
	}
	return some
}

// Forms is a bookmark that a cursor can store, in ascending detail and size. The first form may be nil, which
// means that the cursor can do without the bookmark.
type Forms [3]*Bookmark

// Only returns the forms of a bookmark that is stored as it is.
func Only(b Bookmark) Forms { return Forms{&b, &b, &b} }

// Bookmarks returns the bookmarks that a cursor stores for a lane. Once the stream has given a row, even a
// lane that was never read has one, which points to its start.
func (s *Stream) Bookmarks(lane int, at Progress, hasBegun bool) (all []Forms) {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := o.changed.Load()
	marks := l.marks.current(at.Passed, at.reached(), changed)
	if len(marks) == 0 && (at.Passed == 0 && changed || at.reached() == 0 && hasBegun) {
		return []Forms{Only(l.startMark())}
	}
	for i, mark := range marks {
		records := l.recordsOf(mark, at)
		mark.passed = at.Passed
		mark.contents, mark.backlog = nil, nil
		if i == 0 {
			mark.backlog = l.backlog.storedWith(mark)
		}
		forms := Only(mark)
		for detail, r := range records {
			mark.record, mark.isRecent = r, true
			forms[detail] = new(mark)
		}
		if !marks.isEssential(i) {
			forms[0] = nil
		}
		all = append(all, forms)
	}
	return all
}

// Replay returns how many rows a lane has to make and discard to get to a row. The section of the
// bookmark at which it starts doesn't count.
func (s *Stream) Replay(lane, row int) int {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.at(row)
	return max(0, row-mark.end())
}

// remember adds bookmarks to the lane. With forget, it first drops the lane's sections and
// bookmarks.
func (l *lane) remember(marks bookmarks, forget bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if forget {
		l.stop()
		l.marks = nil
		l.backlog = marks.backlog()
	}
	for _, mark := range marks {
		if i, found := l.marks.search(mark.before); found && !l.marks[i].agrees(mark) {
			l.stop() // make the section again, so that add compares it with this bookmark
		} else if found && l.marks[i].contents != nil {
			continue
		}
		l.marks = l.marks.with(mark)
	}
}
