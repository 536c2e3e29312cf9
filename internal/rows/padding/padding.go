// Package padding has the rule of shards.Options.PadMultiple, on which tables, views and buckets must agree.
package padding

import "github.com/shardfeed/shardfeed/internal/base/fault"

// maxMultiple keeps a mistaken value from using up the memory.
const maxMultiple = 1 << 24

// Check fails if a multiple is out of range.
func Check(multiple int) error {
	if multiple < 0 || multiple > maxMultiple {
		return fault.Optionf("shards: invalid Options.PadMultiple %d: must be between 1 and %d, or omitted", multiple, maxMultiple)
	}
	return nil
}

// Length rounds the length of the longest row up to a multiple, unless that is 0. Empty rows are
// padded too, since a length of 0 would be one more shape to compile for.
func Length(longest, multiple int) int {
	if multiple <= 0 {
		return longest
	}
	return (max(1, longest) + multiple - 1) / multiple * multiple
}
