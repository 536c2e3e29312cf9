package streamstate

import (
	"cmp"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
)

// This file fits a rank's bookmarks into its cursor, which is the rank's position in a checkpoint. A bookmark is the
// position of one lane (a sequence of a stream's files).
//
// Each bookmark comes in several variants, one per level of detail. If a run resumes with a changed stream, such as a
// new transform, more detail means that fewer documents are lost. But the cursor may have no space for the larger
// variants.

// maxCursorBytes is the size limit for one rank's checkpointed position. It leaves room for the rest of the loader's
// state within 64 KB.
const maxCursorBytes = 60_000

// reservedBytes is the checkpoint space kept free for listing unread rows after a future change to the stream. Only the
// most detailed form of bookmark, which adds little value, is barred from using it.
const reservedBytes = 36_000

// BookmarkVariants holds one read position at each level of detail, along with the ID of its source. Variants[0] is the
// smallest, and is nil if the position may be omitted from the checkpoint.
type BookmarkVariants struct {
	ID int
	bookmark.Variants
}

// AddWithinLimit adds the read positions in choices to b, in as much detail as fits in maxCursorBytes, of which
// otherBytes are already used outside b. All positions start at the lowest level of detail and are upgraded one level
// at a time, cheapest first.
func (b *Bookmarks) AddWithinLimit(choices []BookmarkVariants, otherBytes int) {
	freeBytes := maxCursorBytes - otherBytes - len(b.String())
	candidates := make([]candidate, len(choices))     // stays in the order of choices
	cheapestFirst := make([]*candidate, len(choices)) // points to the same candidates; sorted by cost
	for i, choice := range choices {
		candidates[i] = candidate{BookmarkVariants: choice, chosen: choice.Variants[0]}
		cheapestFirst[i] = &candidates[i]
		freeBytes -= storedSize(choice.Variants[0])
	}
	const highestDetail = len(bookmark.Variants{}) - 1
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

// candidate is a bookmark competing for space in a size-limited checkpoint. It can be saved at one of several levels of
// detail.
type candidate struct {
	BookmarkVariants
	chosen *bookmark.Bookmark // nil if the bookmark is omitted
	cost   int                // the extra bytes needed to upgrade to the next level
}

// upgradeCheapestFirst switches as many bookmarks as fit in freeBytes to the given level of detail, starting with those
// that grow the least. It returns the number of bytes used, and reorders candidates. Upgrades that need no space are
// applied even if freeBytes is negative.
func upgradeCheapestFirst(candidates []*candidate, detail, freeBytes int) (spent int) {
	for _, c := range candidates {
		c.cost = storedSize(c.Variants[detail]) - storedSize(c.chosen)
	}
	slices.SortStableFunc(candidates, func(a, b *candidate) int { return cmp.Compare(a.cost, b.cost) })
	for _, c := range candidates {
		if c.cost <= 0 || c.cost <= freeBytes-spent {
			spent += c.cost
			c.chosen = c.Variants[detail]
		}
	}
	return spent
}

// storedSize returns the approximate number of bytes that mark occupies in a checkpoint, or 0 if mark is nil.
func storedSize(mark *bookmark.Bookmark) int {
	if mark == nil {
		return 0
	}
	const overheadBytes = len("999: ") // the source ID, the colon and the separating space
	return mark.Size() + overheadBytes
}
