package streamstate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
)

// Bookmark is a lane's bookmark, with the ID of its source.
type Bookmark struct {
	ID int
	stream.Bookmark
}

// Bookmarks is the parsed form of sampler.Cursor.Bookmarks, without the counts.
type Bookmarks struct {
	Marks   []Bookmark
	Changed []int // the IDs of the sources that are known to have changed
	Allowed []int // the IDs of those that may have changed in lanes that the rank hasn't checked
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

// String returns the stored form, which leaves out OwnOnly.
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

// Of returns the bookmarks of a source.
func (b Bookmarks) Of(id int) (marks []stream.Bookmark) {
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
		mark, err := stream.ParseBookmark(rest, s.Sources[id].firstLength())
		if err != nil {
			return b, fmt.Errorf("sampler: the cursor is damaged: %w", err)
		}
		if mark.Lane() >= s.Sources[id].Lanes {
			return b, noLane(word)
		}
		b.Marks = append(b.Marks, Bookmark{id, mark})
	}
	return b, nil
}

func noLane(word string) error {
	return fmt.Errorf("sampler: the cursor is damaged: the bookmark %q is of no lane of the run", word)
}
