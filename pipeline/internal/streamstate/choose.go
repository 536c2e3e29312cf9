package streamstate

import (
	"cmp"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
)

// This file fits a rank's bookmarks into its cursor, which is the rank's position in a saved state. A bookmark is the
// position of one lane (a sequence of a stream's files).
//
// Each bookmark comes in several forms, one per level of detail. If a run resumes with a changed stream, such as a new
// transform, more detail means that fewer documents are lost. But the cursor may have no space for the larger forms.

// maxCursorBytes is the size limit of a rank's cursor. It leaves space below 64 KB for the rest of the saved state.
const maxCursorBytes = 60_000

// reservedBytes is the part of maxCursorBytes that must remain free after an upgrade to the highest level of detail. That
// level gains little, and a later change of the stream needs the space to list the input rows that it leaves over.
const reservedBytes = 36_000

// Choice has the forms of one bookmark, and the ID of its source. Forms[0] is the smallest form, and is nil if the
// bookmark may be omitted.
type Choice struct {
	ID int
	bookmark.Forms
}

// Choose adds bookmarks to b, in as much detail as maxCursorBytes allows. otherBytes is the size of the cursor
// without b. All bookmarks start at the lowest level of detail, and are upgraded one level at a time, cheapest
// first.
func (b *Bookmarks) Choose(choices []Choice, otherBytes int) {
	freeBytes := maxCursorBytes - otherBytes - len(b.String())
	candidates := make([]candidate, len(choices))     // stays in the order of choices
	cheapestFirst := make([]*candidate, len(choices)) // points to the same candidates; upgrade sorts it
	for i, choice := range choices {
		candidates[i] = candidate{Choice: choice, chosen: choice.Forms[0]}
		cheapestFirst[i] = &candidates[i]
		freeBytes -= storedSize(choice.Forms[0])
	}
	const highestDetail = len(bookmark.Forms{}) - 1
	for detail := 1; detail <= highestDetail; detail++ {
		if detail == highestDetail {
			freeBytes -= reservedBytes
		}
		freeBytes -= upgradeCheapestFirst(cheapestFirst, detail, freeBytes)
	}
	for _, c := range candidates {
		if c.chosen != nil {
			b.Marks = append(b.Marks, Bookmark{c.ID, *c.chosen})
		}
	}
}

// candidate is a Choice with the form that has been chosen so far.
type candidate struct {
	Choice
	chosen *bookmark.Bookmark // nil if the bookmark is omitted
	cost   int                // the extra bytes for the level of detail that is being considered
}

// upgradeCheapestFirst sorts the candidates by the cost of a level of detail, and raises as many as fit to that level. It returns
// the bytes spent. An upgrade that costs nothing is made even if freeBytes is negative.
func upgradeCheapestFirst(candidates []*candidate, detail, freeBytes int) (spent int) {
	for _, c := range candidates {
		c.cost = storedSize(c.Forms[detail]) - storedSize(c.chosen)
	}
	slices.SortStableFunc(candidates, func(a, b *candidate) int { return cmp.Compare(a.cost, b.cost) })
	for _, c := range candidates {
		if c.cost <= 0 || c.cost <= freeBytes-spent {
			spent += c.cost
			c.chosen = c.Forms[detail]
		}
	}
	return spent
}

// storedSize returns the bytes that a bookmark takes in a cursor, or 0 for nil.
func storedSize(mark *bookmark.Bookmark) int {
	if mark == nil {
		return 0
	}
	const overheadBytes = len("999: ") // the source ID, the colon and the separating space
	return mark.Size() + overheadBytes
}
