package batch

// Step lists the samples that one rank (training process) loads for one training step.
type Step struct {
	Epoch, Index int   // Index counts from 0 within the epoch
	Samples      []int // sample indices, in the order of the batch's rows
	// Padded is the number of padding samples at the end: duplicates that even out the ranks' batches.
	// Exclude them from loss, gradients and metrics.
	Padded int
	// Groups is set if the samples form groups, such as documents packed into one row.
	// Group g consists of Samples[Groups[g]:Groups[g+1]].
	Groups []int
}

// Rows returns the number of samples in the batch, excluding padding.
func (s Step) Rows() int { return len(s.Samples) - s.Padded }

// expandGroups converts a batch of group indices, such as packed sequences, to a batch of sample indices, calling
// samplesOf for each group. The result records the group boundaries in Groups.
func (s Step) expandGroups(samplesOf func(group int) []int) Step {
	groups := s.Samples
	firstPaddingGroup := len(groups) - s.Padded
	expanded := Step{Epoch: s.Epoch, Index: s.Index, Groups: make([]int, 1, len(groups)+1)}
	for i, group := range groups {
		samples := samplesOf(group)
		expanded.Samples = append(expanded.Samples, samples...)
		expanded.Groups = append(expanded.Groups, len(expanded.Samples))
		if i >= firstPaddingGroup {
			expanded.Padded += len(samples)
		}
	}
	return expanded
}
