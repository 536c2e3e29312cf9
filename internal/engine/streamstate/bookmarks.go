package streamstate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file formats and parses sampler.Cursor.Bookmarks, the rank-specific part of a checkpoint. It is a list of
// space-separated entries. Most are bookmarks: the positions in the files of the rank's lanes, which are the
// independent sequences of rows that a stream is divided into.

// Bookmark is a saved read position in a stream, tagged with the ID of the source it belongs to.
type Bookmark struct {
	ID int
	bookmark.Bookmark
}

// Bookmarks holds the stream read positions and change flags stored in a checkpoint. It is the parsed form of
// sampler.Cursor.Bookmarks, except for the row and token counts, which package tally parses.
type Bookmarks struct {
	Marks   []Bookmark
	Changed []int // the IDs of the sources that are known to have changed
	// PossiblyChanged lists the IDs of the sources that may have changed unnoticed. Older releases listed a source here
	// when a resume allowed changes, since a change could hide in another rank's lanes. This release only preserves the
	// list.
	PossiblyChanged []int
	// OwnLanesOnly indicates that the rank needs only the bookmarks of its own lanes, because it resumes from its own
	// cursor in a new reader process. Python requests this by adding ownLanesFlag, which is never saved.
	OwnLanesOnly bool
}

// ForSource returns the saved read positions of the source with the given ID.
func (b Bookmarks) ForSource(id int) (marks []bookmark.Bookmark) {
	for _, m := range b.Marks {
		if m.ID == id {
			marks = append(marks, m.Bookmark)
		}
	}
	return marks
}

// TracksInputs reports whether any read position in b lists its pending inputs, which is required for
// changing a stream's number of parallel readers.
func (b Bookmarks) TracksInputs() bool {
	return slices.ContainsFunc(b.Marks, func(m Bookmark) bool { return m.TracksInputs })
}

// Special entries that a checkpoint stores alongside stream read positions. Package tally parses those that begin with
// countPrefix.
const (
	changedFlag         = "changed" // stored as "ID:changed"
	possiblyChangedFlag = "allowed" // stored as "ID:allowed"
	ownLanesFlag        = "own"
	countPrefix         = "#"
)

// String serializes b as space-separated "ID:value" entries, where ID identifies a source and value is a read position,
// "changed" or "allowed". OwnLanesOnly is not serialized.
func (b Bookmarks) String() string {
	var entries []string
	for _, m := range b.Marks {
		entries = append(entries, fmt.Sprintf("%d:%v", m.ID, m.Bookmark))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.Changed))) {
		entries = append(entries, fmt.Sprintf("%d:%s", id, changedFlag))
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(b.PossiblyChanged))) {
		entries = append(entries, fmt.Sprintf("%d:%s", id, possiblyChangedFlag))
	}
	return strings.Join(entries, " ")
}

// ParseBookmarks parses text, as written by Bookmarks.String, and validates it against the sources in s.
func (s State) ParseBookmarks(text string) (b Bookmarks, err error) {
	for entry := range strings.FieldsSeq(text) {
		switch {
		case entry == ownLanesFlag:
			b.OwnLanesOnly = true
		case strings.HasPrefix(entry, countPrefix): // left to package tally
		default:
			if err := b.parseEntry(entry, s.Sources); err != nil {
				return b, err
			}
		}
	}
	// A bookmark counts the documents that were skipped because its source changed, unless it does not track its
	// inputs. WithUncountedSkip then marks the count as unknown.
	for i, mark := range b.Marks {
		if slices.Contains(b.Changed, mark.ID) {
			b.Marks[i].Bookmark = mark.WithUncountedSkip()
		}
	}
	return b, nil
}

// parseEntry parses one "ID:value" entry written by String and adds it to b. ID must be a valid index into sources.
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
	case possiblyChangedFlag:
		b.PossiblyChanged = append(b.PossiblyChanged, id)
		return nil
	}
	// A bookmark stores the length of the stream's packed rows. Old ones do not, and get the stream's original length.
	originalPackedLength := sources[id].initialPackedLength()
	mark, err := bookmark.Parse(rest, originalPackedLength)
	if err != nil {
		return fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	// The number of lanes may have changed during the run. If it went from 4 to 8, laneCounts is [4, 8], and
	// mark.LaneCountChanges is 0 for a bookmark from before the change, and 1 for a later one.
	laneCounts := sources[id].LaneCountHistory()
	if mark.LaneCountChanges >= len(laneCounts) || mark.Lane >= laneCounts[mark.LaneCountChanges] {
		return unknownLaneError(entry)
	}
	b.Marks = append(b.Marks, Bookmark{id, mark})
	return nil
}

func unknownLaneError(entry string) error {
	return fmt.Errorf("sampler: the saved state is corrupt: stream read position %.80q refers to an unknown source or lane (parallel reader)", entry)
}
