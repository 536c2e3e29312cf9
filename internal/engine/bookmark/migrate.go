package bookmark

import "strings"

// This file loads the bookmarks of v0.2.0 and v0.3.0, whose text has only the first numbers of today's. What they lack
// cannot be recovered, so TracksInputs is false for both, and HasWindowEnd is false for those of v0.2.0.

const (
	numbersInV020 = 8  // up to Hash
	numbersInV030 = 12 // adds WindowEnd, PackedLength and Passed
)

// parseShort decodes a bookmark of v0.2.0 or v0.3.0. The former gets defaultPackedLength.
func parseShort(text string, defaultPackedLength int) (Bookmark, error) {
	b := Bookmark{PackedLength: defaultPackedLength}
	numbers := strings.Split(text, ".")
	if len(numbers) != numbersInV020 && len(numbers) != numbersInV030 {
		return b, errFieldCount
	}
	err := b.setNumbers(numbers)
	return b, err
}

// shortString serializes a bookmark from parseShort. It uses the format of v0.3.0, so that the missing fields stay unknown.
func (b Bookmark) shortString() string { return joinNumbers(b.numericFields()[:numbersInV030]) }

// recordsProgress reports whether b records how many rows training had consumed (b.Passed). Bookmarks saved by v0.2.0
// do not.
func (b Bookmark) recordsProgress() bool {
	if b.TracksInputs {
		return true
	}
	// v0.3.0 added Passed together with WindowEnd. Passed may really be 0, so test WindowEnd instead.
	return b.HasWindowEnd()
}

// WithUncountedSkip returns b marked as having skipped an unknown number of documents, or b unchanged if it is in the
// current format. It is used when loading a stream that has changed, because older formats did not count the documents
// skipped as a result.
func (b Bookmark) WithUncountedSkip() Bookmark {
	if !b.TracksInputs {
		b.EarlierDrops.UncountedSkips = 1
	}
	return b
}
