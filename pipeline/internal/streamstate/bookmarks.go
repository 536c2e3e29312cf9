package streamstate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file formats and parses sampler.Cursor.Bookmarks, the rank-specific part of a saved state. It is a list
// of space-separated words. Most are bookmarks: the positions in the files of the rank's lanes, which are the
// independent sequences of rows that a stream is divided into.

// Bookmark is a lane's bookmark, with the ID of its source.
type Bookmark struct {
	ID int
	bookmark.Bookmark
}

// Bookmarks is the parsed form of sampler.Cursor.Bookmarks, without the row and token counts of package tally.
type Bookmarks struct {
	Marks   []Bookmark
	Changed []int // the IDs of the sources that are known to have changed
	// Allowed has the IDs of the sources that an earlier resume allowed to change, and that may therefore have
	// changed in the lanes of other ranks. Only earlier releases create such entries. This one carries them forward.
	Allowed []int
	// OwnOnly means that the rank needs only the bookmarks of its own lanes, because it resumes from its own cursor
	// in a new reader process. Python requests this by adding ownWord, which is never saved.
	OwnOnly bool
}

// The words that aren't bookmarks. Package tally parses those that begin with countPrefix.
const (
	changedWord = "changed" // stored as "ID:changed"
	allowedWord = "allowed" // stored as "ID:allowed"
	ownWord     = "own"
	countPrefix = "#"
)

// String returns the stored form, which omits OwnOnly. Each word is the ID of a source, a colon, and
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

// stateBytes is the size limit of a rank's cursor. It leaves space below 64 KB for the rest of the saved state.
const stateBytes = 60_000

// spareBytes is the part of stateBytes that Choose does not spend on the most detailed version of the bookmarks,
// which helps least. If the stream later changes, the cursor needs this space to list the input rows that were
// still undelivered at the change.
const spareBytes = 36_000

// Choice is a bookmark in several levels of detail, with the ID of its source. Forms[0] is the smallest version,
// and is nil if the bookmark may be omitted. More detail loses fewer documents if the stream later changes.
type Choice struct {
	ID int
	bookmark.Forms
}

// Choose adds bookmarks to b, in as much detail as stateBytes allows. otherBytes is the size of the cursor
// without b. All bookmarks start at the lowest level of detail, and are upgraded one level at a time, cheapest
// first.
func (b *Bookmarks) Choose(choices []Choice, otherBytes int) {
	const wordBytes = len("999: ") // the source ID, the colon and the separating space
	size := func(mark *bookmark.Bookmark) int {
		if mark == nil {
			return 0
		}
		return mark.Size() + wordBytes
	}
	freeBytes := stateBytes - otherBytes - len(b.String())
	chosen := make([]*bookmark.Bookmark, len(choices))
	cheapestFirst := make([]int, len(choices))
	for i, c := range choices {
		chosen[i] = c.Forms[0]
		cheapestFirst[i] = i
		freeBytes -= size(chosen[i])
	}
	costs := make([]int, len(choices)) // the extra bytes for upgrading each bookmark
	const highestDetail = len(bookmark.Forms{}) - 1
	for detail := 1; detail <= highestDetail; detail++ {
		if detail == highestDetail {
			freeBytes -= spareBytes
		}
		for i, c := range choices {
			costs[i] = size(c.Forms[detail]) - size(chosen[i])
		}
		slices.SortStableFunc(cheapestFirst, func(i, j int) int { return cmp.Compare(costs[i], costs[j]) })
		for _, i := range cheapestFirst {
			if costs[i] <= 0 || costs[i] <= freeBytes { // freeBytes may be negative
				freeBytes -= costs[i]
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

// AreRecent reports whether any bookmark was saved by a release that supports changing the number of lanes.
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

// Bookmarks parses the output of Bookmarks.String, and validates it against the state's sources.
func (s State) Bookmarks(text string) (b Bookmarks, err error) {
	for word := range strings.FieldsSeq(text) {
		if word == ownWord {
			b.OwnOnly = true
			continue
		}
		if strings.HasPrefix(word, countPrefix) {
			continue
		}
		source, rest, _ := strings.Cut(word, ":")
		id, err := strconv.Atoi(source)
		if err != nil || id < 0 || id >= len(s.Sources) {
			return b, unknownLaneError(word)
		}
		if rest == changedWord {
			b.Changed = append(b.Changed, id)
			continue
		}
		if rest == allowedWord {
			b.Allowed = append(b.Allowed, id)
			continue
		}
		originalPackedLength := s.Sources[id].firstLength() // the default for old bookmarks that store none
		mark, err := bookmark.Parse(rest, originalPackedLength)
		if err != nil {
			return b, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
		}
		// The number of lanes may have changed during the run. mark.Deal says which number applies.
		laneCounts := s.Sources[id].AllLanes()
		if mark.Deal >= len(laneCounts) || mark.Lane >= laneCounts[mark.Deal] {
			return b, unknownLaneError(word)
		}
		b.Marks = append(b.Marks, Bookmark{id, mark})
	}
	// Earlier releases did not count the documents that a change skipped. Mark those counts as unknown.
	for i, mark := range b.Marks {
		if slices.Contains(b.Changed, mark.ID) {
			b.Marks[i].Bookmark = mark.AfterChange()
		}
	}
	return b, nil
}

func unknownLaneError(word string) error {
	return fmt.Errorf("sampler: the saved state is corrupt: read position %.80q refers to an unknown source or lane", word)
}
