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
	pass   int
	file   int // in which the window begins: an index in the result of order.filesOf
	row    int // of that file, at which the window begins
	offset int // of the section in the shuffled window; 0 with packing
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
}

// shortFields is the number of fields in the short form.
const shortFields = 8

func (b *Bookmark) fields() []*int {
	return []*int{&b.lane, &b.pass, &b.file, &b.row, &b.offset, &b.before, &b.rows, &b.hash, &b.until.file, &b.until.row, &b.length, &b.passed}
}

// String returns the stored form: the fields in base 36, separated by dots.
func (b Bookmark) String() string {
	var numbers []string
	for _, n := range b.fields() {
		numbers = append(numbers, strconv.FormatInt(int64(*n), 36))
	}
	return strings.Join(numbers, ".")
}

// ParseBookmark undoes Bookmark.String. A bookmark in the short form gets the given packed length.
func ParseBookmark(word string, length int) (b Bookmark, err error) {
	b.length = length
	numbers, fields := strings.Split(word, "."), b.fields()
	if len(numbers) != len(fields) && len(numbers) != shortFields {
		return b, fmt.Errorf("the bookmark %q has %d numbers instead of %d", word, len(numbers), len(fields))
	}
	for i, text := range numbers {
		n, err := strconv.ParseUint(text, 36, 48)
		if err != nil {
			return b, fmt.Errorf("the bookmark %q is damaged: %w", word, err)
		}
		*fields[i] = int(n)
	}
	return b, nil
}

func (b Bookmark) isJump() bool { return b.rows == 0 }

// end returns the row of the lane that follows the bookmark's section.
func (b Bookmark) end() int { return b.before + b.rows }

// Lane returns the number of the bookmark's lane.
func (b Bookmark) Lane() int { return b.lane }

// Pass returns the pass of the bookmark's section, and whether a lane that has given so many rows
// has reached it. A section that begins with the next row counts as reached, as after a jump.
func (b Bookmark) Pass(rows int) (pass int, reached bool) { return b.pass, b.before <= rows }

// agrees reports whether two bookmarks describe the same section. It ignores the hashes if one is
// of storedRows and the other of storedWholeRows. A Python program switches between these when it
// gains or loses a collator, and that changes no row.
func (b Bookmark) agrees(other Bookmark) bool {
	form, otherForm := b.hash%forms, other.hash%forms
	if form != otherForm && min(form, otherForm) == storedRows {
		other.hash = b.hash
	}
	other.until, other.passed = b.until, b.passed
	return b == other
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

// from drops the bookmarks that begin before a row, except the last keptBookmarks of them.
func (all bookmarks) from(row int) bookmarks {
	i, _ := all.search(row)
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// contradict reports whether a bookmark begins at the same row as b, and doesn't agree with it.
func (all bookmarks) contradict(b Bookmark) bool {
	i, found := all.search(b.before)
	return found && !all[i].agrees(b)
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

// mostCurrent limits the bookmarks that a cursor has for one lane.
const mostCurrent = 6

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
	if end-first > mostCurrent {
		return slices.Concat(all[first:first+1], all[end-mostCurrent+1:end])
	}
	return slices.Clone(all[first:end])
}

// Bookmarks returns the bookmarks that a cursor stores for a lane. passed and reached are as in
// [Start]. After a change, even a lane that was never read has one, which points to its start.
func (s *Stream) Bookmarks(lane, passed, reached int) []Bookmark {
	o := s.order.Load()
	l := o.lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	marks := l.marks.current(passed, reached, o.changed.Load())
	if len(marks) == 0 && passed == 0 && o.changed.Load() {
		return []Bookmark{{lane: lane}}
	}
	for i := range marks {
		marks[i].passed = passed
	}
	return marks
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
	}
	for _, mark := range marks {
		if l.marks.contradict(mark) { // make the section again, so that add compares it with this bookmark
			l.stop()
		}
		l.marks = l.marks.with(mark)
	}
}
