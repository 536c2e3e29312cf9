package stream

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// place is where a block begins.
type place struct {
	pass   int
	file   int // the first of its window, among those of the lane in that pass
	row    int // the first of its window in that file
	offset int // in the shuffled window
}

// Bookmark says where some rows of a lane come from.
type Bookmark struct {
	lane int
	place
	before int // the rows of the lane before the block
	rows   int // of the block
	hash   int // of the block
}

func (b *Bookmark) fields() []*int {
	return []*int{&b.lane, &b.pass, &b.file, &b.row, &b.offset, &b.before, &b.rows, &b.hash}
}

// String returns a short word.
func (b Bookmark) String() string {
	var numbers []string
	for _, n := range b.fields() {
		numbers = append(numbers, strconv.FormatInt(int64(*n), 36))
	}
	return strings.Join(numbers, ".")
}

// ParseBookmark undoes Bookmark.String.
func ParseBookmark(word string) (b Bookmark, err error) {
	numbers, fields := strings.Split(word, "."), b.fields()
	if len(numbers) != len(fields) {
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

// Lane returns the number of the bookmark's lane.
func (b Bookmark) Lane() int { return b.lane }

// agrees reports whether two bookmarks describe the same block. The hashes of the two forms of stored
// rows don't compare, so that a Python program may add a collator to a run.
func (b Bookmark) agrees(other Bookmark) bool {
	form, otherForm := b.hash%forms, other.hash%forms
	if form != otherForm && min(form, otherForm) == storedRows {
		other.hash = b.hash
	}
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

// contradict reports whether a bookmark says something else of the same block or the same rows.
func (all bookmarks) contradict(b Bookmark) bool {
	i, found := all.search(b.before)
	return found && !all[i].agrees(b)
}

// Bookmark returns the bookmark for a lane that has given so many rows, if it has one. It is the one of
// the last row, since the next block may or may not have been made yet.
func (s *Stream) Bookmark(lane, rows int) (Bookmark, bool) {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.marks.at(rows - 1)
}

// Replay returns how many rows a lane has to make and discard before a row. The block of a
// bookmark doesn't count.
func (s *Stream) Replay(lane, row int) int {
	l := s.order.Load().lanes[lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	mark, _ := l.marks.at(row)
	return max(0, row-mark.before-mark.rows)
}

// Remember adds a bookmark of the stream's order.
func (s *Stream) Remember(b Bookmark) {
	l := s.order.Load().lanes[b.lane]
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.marks.contradict(b) { // the lane has made other rows there: making them again tells
		l.stop()
	}
	l.marks = l.marks.with(b)
}
