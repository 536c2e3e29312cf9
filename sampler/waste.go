package sampler

import "github.com/shardfeed/shardfeed/batch"

// Waste returns the fraction of tokens, from 0 to 1, that are padding in this rank's batches of an epoch.
// It assumes that Packed rows are padded to their full length, and that with any other order,
// samples are padded to the longest one in their batch. lengths
// holds the length of each sample. Waste panics if Global is 0.
func (d Distributed) Waste(epoch int, lengths []int) float64 {
	used, withPadding := 0, 0
	for step := range d.Batches().Epoch(epoch, 0) {
		for _, sample := range step.Samples[:step.Rows()] {
			used += lengths[sample]
		}
		withPadding += d.paddedTokens(step, lengths)
	}
	return 1 - float64(used)/float64(max(1, withPadding))
}

// paddedTokens returns the number of tokens in a step, including padding.
func (d Distributed) paddedTokens(step batch.Step, lengths []int) (tokens int) {
	// Group g (a batch or a packed row) consists of step.Samples[bounds[g]:bounds[g+1]].
	bounds := step.Groups
	if bounds == nil {
		bounds = []int{0, len(step.Samples)}
	}
	numGroups := len(bounds) - 1
	if o, ok := d.Order.(*groups); ok && o.packed {
		return o.tokens * numGroups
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
