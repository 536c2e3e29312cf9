package fingerprint

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
)

// This file handles positions that earlier releases have saved. They cannot show that unchanged files now give different
// rows or labels. The open dataset lists such corrections instead. v0.12.0 saved no fingerprint, and v0.13.0 saved none
// with correctedEntry.

// correctedEntry marks the fingerprint of a position that was saved after the corrections of v0.14.0, if any apply.
const correctedEntry = "rules=14"

// Unknown is the prefix of a position whose files need no comparison, although a later release has saved it.
const Unknown = formatStart + formatEnd

// OutdatedBy returns a clause which says that corrections, the Traits.Corrections of a dataset, have changed the rows
// since a cursor with the given Order was saved. It returns "" if the cursor is not affected.
func OutdatedBy(order string, corrections []correction.Correction) string {
	release := "v0.12.0 or earlier"
	if saved, _, err := Cut(order); err != nil || saved.IsCorrected {
		return "" // resuming reports the error
	} else if strings.HasPrefix(order, formatName) {
		release, corrections = "v0.13.0", correction.Affecting(correction.V13, corrections)
	}
	if len(corrections) == 0 {
		return ""
	}
	return "the state was saved by shardfeed " + release + ", which read wrong rows or labels from this dataset (" +
		strings.Join(correction.Texts(corrections), "; ") + ")"
}
