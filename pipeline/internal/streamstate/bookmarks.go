package streamstate

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
)

// Bookmark is a lane's bookmark, with the ID of its source.
type Bookmark struct {
	ID int
	stream.Bookmark
}

// Text returns sampler.Cursor.Bookmarks.
func Text(marks []Bookmark) string {
	words := make([]string, len(marks))
	for i, m := range marks {
		words[i] = fmt.Sprintf("%d:%v", m.ID, m.Bookmark)
	}
	return strings.Join(words, " ")
}

// Bookmarks undoes Text for a cursor with this state.
func (s State) Bookmarks(text string) (marks []Bookmark, err error) {
	for word := range strings.FieldsSeq(text) {
		if strings.HasPrefix(word, "#") { // counts
			continue
		}
		source, rest, _ := strings.Cut(word, ":")
		mark, err := stream.ParseBookmark(rest)
		if err != nil {
			return nil, fmt.Errorf("sampler: the cursor is damaged: %w", err)
		}
		id, err := strconv.Atoi(source)
		if err != nil || id < 0 || id >= len(s.Sources) || mark.Lane() >= s.Sources[id].Lanes {
			return nil, fmt.Errorf("sampler: the cursor is damaged: the bookmark %q is of no lane of the run", word)
		}
		marks = append(marks, Bookmark{id, mark})
	}
	return marks, nil
}
