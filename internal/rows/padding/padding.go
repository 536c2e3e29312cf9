// Package padding implements shards.Options.PadMultiple, so that tables, views and buckets all compute the same
// padded length.
package padding

import "github.com/shardfeed/shardfeed/internal/base/fault"

// maxMultiple prevents a mistyped option from exhausting memory.
const maxMultiple = 1 << 24

// Check returns an error if multiple is out of range.
func Check(multiple int) error {
	if multiple < 0 || multiple > maxMultiple {
		return fault.Optionf("shards: invalid Options.PadMultiple %d: must be between 1 and %d, or omitted", multiple, maxMultiple)
	}
	return nil
}

// Length rounds longest, the length of the longest row, up to the given multiple. A multiple of 0 disables rounding.
// Empty rows are padded too, because a length of 0 would be one more shape to compile the model for.
func Length(longest, multiple int) int {
	if multiple <= 0 {
		return longest
	}
	return (max(1, longest) + multiple - 1) / multiple * multiple
}
