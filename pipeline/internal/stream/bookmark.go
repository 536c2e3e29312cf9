package stream

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// readPosition is where a section begins.
type readPosition struct {
	pass   int
	file   int // the first of its window, among those of the lane in that pass
	row    int // the first of its window in that file
	offset int // in the shuffled window
}

// fileRow is a row of one of the files that a lane has in a pass.
type fileRow struct{ file, row int }

// Bookmark says where some rows of a lane come from. One without rows is a jump: it says only where
// the lane goes on.
type Bookmark struct {
	lane int
	readPosition
	before int // the rows of the lane before the section
	rows   int // of the section
	hash   int // of the section

	// The first format lacks these, and until is zero only there and in a jump.
	until  fileRow // the row after its last window
	length int     // of its rows, if they are packed
	passed int     // Start.Passed of the lane when a state got the bookmark; a skip leaves it behind
}

// firstFields is the number of fields in the first format.
const firstFields = 8

func (b *Bookmark) fields() []*int {
	return []*int{&b.lane, &b.pass, &b.file, &b.row, &b.offset, &b.before, &b.rows, &b.hash, &b.until.file, &b.until.row, &b.length, &b.passed}
}

// String returns a short word.
func (b Bookmark) String() string {
	var numbers []string
	for _, n := range b.fields() {
		numbers = append(numbers, strconv.FormatInt(int64(*n), 36))
	}
	return strings.Join(numbers, ".")
}

// ParseBookmark undoes Bookmark.String. A word of the first format gets the given packed length.
func ParseBookmark(word string, length int) (b Bookmark, err error) {
	b.length = length
	numbers, fields := strings.Split(word, "."), b.fields()
	if len(numbers) != len(fields) && len(numbers) != firstFields {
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

// Lane returns the number of the bookmark's lane.
func (b Bookmark) Lane() int { return b.lane }

// agrees reports whether two bookmarks describe the same section. The hashes of the two forms of stored
// rows don't compare, so that a Python program may add a collator to a run.
func (b Bookmark) agrees(other Bookmark) bool {
	form, otherForm := b.hash%forms, other.hash%forms
	if form != otherForm && min(form, otherForm) == storedRows {
		other.hash = b.hash
	}
	other.until, other.passed = b.until, b.passed
	return b == other
}

// bookmarks are those of a lane, in its order.
type bookmarks []Bookmark

// keptBookmarks is how many a lane keeps at least. A saved position lags behind the lane by the
// steps that are read ahead.
const keptBookmarks = 64

// at returns the last bookmark that has at most so many rows before it.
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

// with returns the bookmarks and another.
func (all bookmarks) with(b Bookmark) bookmarks {
	i, found := all.search(b.before)
	if found {
		all[i] = b
		return all
	}
	return slices.Insert(all, i, b)
}

// from returns the bookmarks without those that lie far behind a row.
func (all bookmarks) from(row int) bookmarks {
	i, _ := all.search(row)
	return slices.Delete(all, 0, max(0, i-keptBookmarks))
}

// contradict reports whether a bookmark says something else of the same section or the same rows.
func (all bookmarks) contradict(b Bookmark) bool {
	i, found := all.search(b.before)
	return found && !all[i].agrees(b)
}

// cover reports whether the bookmarks tell the window of the last of so many rows, give or take some.
func (all bookmarks) cover(rows, slack int) bool {
	if rows == 0 || len(all) > 0 && all[0].before == rows {
		return true
	}
	mark, ok := all.at(rows - 1)
	return ok && rows <= mark.before+mark.rows+slack
}

// mostCurrent limits the bookmarks that a state has for a lane.
const mostCurrent = 6

// current returns the bookmarks of the rows from passed-1 to reached-1: see Start. A later section may
// or may not have been made yet. Only a lane that has given nothing since a jump needs that one.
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

// Bookmarks returns those of a lane for a state. After a change, each lane has one.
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

// Replay returns how many rows a lane has to make and discard before a row. The section of a
// bookmark doesn't count.
func (s *Stream) Replay(lane, row int) int {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.at(row)
	return max(0, row-mark.before-mark.rows)
}

// remember adds bookmarks to the lane. With forget, it first drops all that it has and has made.
func (l *lane) remember(marks bookmarks, forget bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if forget {
		l.stop()
		l.marks = nil
	}
	for _, mark := range marks {
		if l.marks.contradict(mark) { // the lane has made other rows there: making them again tells
			l.stop()
		}
		l.marks = l.marks.with(mark)
	}
}
