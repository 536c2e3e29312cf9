package ordering

import (
	"slices"
	"strings"
)

// JoinBookmarks merges values of sampler.Cursor.Bookmarks, without duplicates.
func JoinBookmarks(bookmarks ...string) string {
	// Each value is a set of words, separated by spaces.
	words := strings.Fields(strings.Join(bookmarks, " "))
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}
