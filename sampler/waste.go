package sampler

import "github.com/shardfeed/shardfeed/batch"

// Waste returns the fraction of tokens, from 0 to 1, that are padding in this rank's batches of an epoch.
// lengths holds the length of each sample. An epoch without tokens has no padding. Waste panics if Global is 0.
//
// With the order Packed, each row counts as padded to its full length. With any other order, each sample counts as
// padded to the longest one in its batch.
func (d Distributed) Waste(epoch int, lengths []int) float64 {
	used, withPadding := 0, 0
	for step := range d.Batches().Epoch(epoch, 0) {
		for _, sample := range step.Samples[:step.Rows()] { // omit the repeats that only even out the ranks' batches
			used += lengths[sample]
		}
		withPadding += d.paddedTokens(step, lengths)
	}
	if withPadding == 0 {
		return 0
	}
	return 1 - float64(used)/float64(withPadding)
}

// paddedTokens returns the number of tokens in a step, including padding.
func (d Distributed) paddedTokens(step batch.Step, lengths []int) (tokens int) {
	// Group g (a batch or a packed row) consists of step.Samples[bounds[g]:bounds[g+1]].
	bounds := step.Groups
	if bounds == nil { // the whole step is one batch
		bounds = []int{0, len(step.Samples)}
	}
	numGroups := len(bounds) - 1
	if o, ok := d.Order.(*groupedOrder); ok && o.packed {
		return o.tokens * numGroups // o.tokens is the length of a packed row
	}
	for g := range numGroups {
		samples := step.Samples[bounds[g]:bounds[g+1]]
		longest := 0
		for _, sample := range samples {
			longest = max(longest, lengths[sample])
		}
		tokens += longest * len(samples)
	}
	return tokens
}
