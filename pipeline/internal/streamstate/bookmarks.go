package streamstate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// Bookmark is a lane's bookmark, with the ID of its source.
type Bookmark struct {
	ID int
	bookmark.Bookmark
}

// Bookmarks is the parsed form of sampler.Cursor.Bookmarks, without the counts.
type Bookmarks struct {
	Marks   []Bookmark
	Changed []int // the IDs of the sources that are known to have changed
	// Allowed has the IDs of those that may have changed in lanes that the rank hasn't checked. Only earlier
	// releases begin this note.
	Allowed []int
	// OwnOnly says that a rank continues from its own cursor in a new process. Python adds the word
	// for that, and doesn't save it.
	OwnOnly bool
}

// The words that aren't bookmarks. Package tally parses those that begin with countPrefix.
const (
	changedWord = "changed" // follows an ID
	allowedWord = "allowed" // likewise
	ownWord     = "own"
	countPrefix = "#"
)

// String returns the stored form, which leaves out OwnOnly. Each word is the ID of a source, a colon, and
// a bookmark, "changed" or "allowed".
func (b Bookmarks) String() string {
	var words []string
	for _, m := range b.Marks {
		words = append(words, fmt.Sprintf("%d:%v", m.ID, m.Bookmark))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.Changed))) {
		words = append(words, fmt.Sprintf("%d:%s", id, changedWord))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.Allowed))) {
		words = append(words, fmt.Sprintf("%d:%s", id, allowedWord))
	}
	return strings.Join(words, " ")
}

// stateBytes is the most that a rank's cursor should have. It leaves room below 64 KB for the rest of a state.
const stateBytes = 60_000

// spareBytes of these aren't used for the last form of bookmarks, which adds least. After a change, a cursor
// needs room for a backlog as large as the records were, and for new records.
const spareBytes = 36_000

// Choice is a bookmark that a cursor can store in several forms, with the ID of its source.
type Choice struct {
	ID int
	bookmark.Forms
}

// Choose adds some bookmarks in as much detail as stateBytes allows. other is the size of the cursor without
// b. All bookmarks get their second form before any gets its third, and so on, and the cheapest come first.
func (b *Bookmarks) Choose(choices []Choice, other int) {
	const wordBytes = len("999: ")
	size := func(mark *bookmark.Bookmark) int {
		if mark == nil {
			return 0
		}
		return mark.Size() + wordBytes
	}
	free := stateBytes - other - len(b.String())
	chosen := make([]*bookmark.Bookmark, len(choices))
	order := make([]int, len(choices))
	for i, c := range choices {
		chosen[i], order[i] = c.Forms[0], i
		free -= size(chosen[i])
	}
	costs := make([]int, len(choices))
	for detail := 1; detail < len(bookmark.Forms{}); detail++ {
		if detail == len(bookmark.Forms{})-1 {
			free -= spareBytes
		}
		for i, c := range choices {
			costs[i] = size(c.Forms[detail]) - size(chosen[i])
		}
		slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(costs[i], costs[j]) })
		for _, i := range order {
			if costs[i] <= max(0, free) {
				free -= costs[i]
				chosen[i] = choices[i].Forms[detail]
			}
		}
	}
	for i, mark := range chosen {
		if mark != nil {
			b.Marks = append(b.Marks, Bookmark{choices[i].ID, *mark})
		}
	}
}

// AreRecent reports whether some bookmark is from a release that can go on with other lanes.
func (b Bookmarks) AreRecent() bool {
	return slices.ContainsFunc(b.Marks, func(m Bookmark) bool { return m.IsRecent })
}

// Of returns the bookmarks of a source.
func (b Bookmarks) Of(id int) (marks []bookmark.Bookmark) {
	for _, m := range b.Marks {
		if m.ID == id {
			marks = append(marks, m.Bookmark)
		}
	}
	return marks
}

// Bookmarks undoes Bookmarks.String for a cursor with this state.
func (s State) Bookmarks(text string) (b Bookmarks, err error) {
	for word := range strings.FieldsSeq(text) {
		b.OwnOnly = b.OwnOnly || word == ownWord
		if word == ownWord || strings.HasPrefix(word, countPrefix) {
			continue
		}
		source, rest, _ := strings.Cut(word, ":")
		id, err := strconv.Atoi(source)
		if err != nil || id < 0 || id >= len(s.Sources) {
			return b, noLane(word)
		}
		if rest == changedWord {
			b.Changed = append(b.Changed, id)
			continue
		}
		if rest == allowedWord {
			b.Allowed = append(b.Allowed, id)
			continue
		}
		mark, err := bookmark.Parse(rest, s.Sources[id].firstLength())
		if err != nil {
			return b, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		if lanes := s.Sources[id].AllLanes(); mark.Deal >= len(lanes) || mark.Lane >= lanes[mark.Deal] {
			return b, noLane(word)
		}
		b.Marks = append(b.Marks, Bookmark{id, mark})
	}
	for i, mark := range b.Marks {
		if slices.Contains(b.Changed, mark.ID) {
			b.Marks[i].Bookmark = mark.AfterChange()
		}
	}
	return b, nil
}

func noLane(word string) error {
	return fmt.Errorf("sampler: the saved state is corrupt: bookmark %.80q refers to an unknown source or stream lane", word)
}
