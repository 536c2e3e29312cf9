package fingerprint

import "strings"

// This file handles positions that v0.12.0 or earlier has saved. They have no fingerprint, so they cannot show that
// unchanged files now give different rows or labels. The open dataset lists such corrections instead.

// Unknown is the prefix of a position whose files need no comparison, although a later release has saved it.
const Unknown = formatStart + formatEnd

// OutdatedBy returns a clause which says that corrections, the Traits.Corrections of a dataset, have changed the rows
// since a cursor with the given Order was saved. It returns "" if the cursor is not affected.
func OutdatedBy(order string, corrections []string) string {
	if len(corrections) == 0 || strings.HasPrefix(order, formatName) {
		return ""
	}
	return "the state was saved by shardfeed v0.12.0 or earlier, which read wrong rows or labels from this dataset (" +
		strings.Join(corrections, "; ") + ")"
}
