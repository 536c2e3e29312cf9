package streamstate

import (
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
	// Allowed has the IDs of the sources that may have changed unnoticed. Older releases listed a source here when a
	// resume allowed changes, since a change could hide in another rank's lanes. This release only preserves the list.
	Allowed []int
	// OwnOnly means that the rank needs only the bookmarks of its own lanes, because it resumes from its own cursor
	// in a new reader process. Python requests this by adding ownLanesFlag, which is never saved.
	OwnOnly bool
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

// AreRecent reports whether any bookmark was saved by a release that supports changing the number of lanes.
func (b Bookmarks) AreRecent() bool {
	return slices.ContainsFunc(b.Marks, func(m Bookmark) bool { return m.IsRecent })
}

// The words that aren't bookmarks. Package tally parses those that begin with countPrefix.
const (
	changedFlag  = "changed" // stored as "ID:changed"
	allowedFlag  = "allowed" // stored as "ID:allowed"
	ownLanesFlag = "own"
	countPrefix  = "#"
)

// String returns the stored form, which omits OwnOnly. Each word is the ID of a source, a colon, and
// a bookmark, "changed" or "allowed".
func (b Bookmarks) String() string {
	var entries []string
	for _, m := range b.Marks {
		entries = append(entries, fmt.Sprintf("%d:%v", m.ID, m.Bookmark))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.Changed))) {
		entries = append(entries, fmt.Sprintf("%d:%s", id, changedFlag))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.Allowed))) {
		entries = append(entries, fmt.Sprintf("%d:%s", id, allowedFlag))
	}
	return strings.Join(entries, " ")
}

// Bookmarks parses the output of Bookmarks.String, and validates it against the state's sources.
func (s State) Bookmarks(text string) (b Bookmarks, err error) {
	for entry := range strings.FieldsSeq(text) {
		switch {
		case entry == ownLanesFlag:
			b.OwnOnly = true
		case strings.HasPrefix(entry, countPrefix): // left to package tally
		default:
			if err := b.parseEntry(entry, s.Sources); err != nil {
				return b, err
			}
		}
	}
	// A bookmark counts the documents that were skipped because its source changed, but those from older releases
	// do not. AfterChange marks their count as unknown, and leaves recent bookmarks as they are.
	for i, mark := range b.Marks {
		if slices.Contains(b.Changed, mark.ID) {
			b.Marks[i].Bookmark = mark.AfterChange()
		}
	}
	return b, nil
}

// parseEntry parses a word that begins with the ID of one of the sources, and adds it to b.
func (b *Bookmarks) parseEntry(entry string, sources []Source) error {
	idText, rest, _ := strings.Cut(entry, ":")
	id, err := strconv.Atoi(idText)
	if err != nil || id < 0 || id >= len(sources) {
		return unknownLaneError(entry)
	}
	switch rest {
	case changedFlag:
		b.Changed = append(b.Changed, id)
		return nil
	case allowedFlag:
		b.Allowed = append(b.Allowed, id)
		return nil
	}
	// A bookmark stores the length of the stream's packed rows. Old ones do not, and get the stream's original length.
	originalPackedLength := sources[id].initialPackedLength()
	mark, err := bookmark.Parse(rest, originalPackedLength)
	if err != nil {
		return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	// The number of lanes may have changed during the run. If it went from 4 to 8, laneCounts is [4, 8], and
	// mark.Deal is 0 for a bookmark from before the change, and 1 for a later one.
	laneCounts := sources[id].AllLanes()
	if mark.Deal >= len(laneCounts) || mark.Lane >= laneCounts[mark.Deal] {
		return unknownLaneError(entry)
	}
	b.Marks = append(b.Marks, Bookmark{id, mark})
	return nil
}

func unknownLaneError(entry string) error {
	return fmt.Errorf("sampler: the saved state is corrupt: stream read position %.80q refers to an unknown source or lane (parallel reader)", entry)
}
