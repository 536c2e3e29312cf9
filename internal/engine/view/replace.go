package view

import (
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// Replacer chooses replacements for lost samples, which are those in missing or corrupt files. It is safe for
// concurrent use.
//
// Each sample has a list of candidates, which depends only on the seed and the epoch (candidates.go). Its replacement
// is the first candidate that is readable and eligible, meaning that an epoch could read it anyway. So the result
// doesn't depend on the number of ranks, or on the order in which unreadable files are found.
type Replacer struct {
	Seed uint64
	// UseAllShards spreads the replacements over all shards, which suits orders that read all shards at once.
	// If it is false, the replacements for a lost shard come from one other shard, chosen anew in each epoch. A
	// machine then downloads and keeps as many shards as without the loss.
	UseAllShards bool

	pools sync.Map // caches where each set's candidates come from; maps *Set to func() candidatePool
}

// Replace returns the step with its lost samples replaced by allowed rows from the same source. It calls allowed to get
// those rows, but only if a sample is lost.
//
// The samples of a step may form groups, such as buckets, whose total size is limited. A replacement must then also
// fit in its group. If none does, the lost sample is left in the step.
func (r *Replacer) Replace(step batch.Step, lost *LostFiles, allowed func() (*EligibleRows, error)) (batch.Step, error) {
	noFileIsLost := lost.files == nil
	if noFileIsLost || !slices.ContainsFunc(step.Samples, lost.Has) {
		return step, nil
	}
	allowedRows, err := allowed()
	if err != nil {
		return step, err
	}
	candidates := func(sample int) iter.Seq[int] { return r.usableCandidates(sample, step.Epoch, lost, allowedRows) }
	samples, err := replaceLostSamples(step.Samples, lost, candidates)
	if err != nil {
		return step, err
	}
	if hasLimitedGroups := allowedRows.Limit != nil && step.Groups != nil; hasLimitedGroups {
		// replaceLostSamples has verified that candidates exist, but it ignores the limit. Undo its choices, and choose
		// again group by group.
		copy(samples, step.Samples)
		for i, end := range step.Groups[1:] { // step.Groups lists the boundaries of the groups
			group := samples[step.Groups[i]:end]
			allowedRows.Limit.Replace(group, lost.Has, candidates)
		}
	}
	step.Samples = samples
	return step, nil
}

// replaceLostSamples returns a copy of samples in which each sample from a missing or corrupt file is replaced with the
// first value that candidates yields for it. It returns an error if there is no such value.
func replaceLostSamples(samples []int, lost *LostFiles, candidates func(sample int) iter.Seq[int]) ([]int, error) {
	replaced := slices.Clone(samples)
	for k, sample := range samples {
		if !lost.Has(sample) {
			continue
		}
		replacement, ok := firstValue(candidates(sample))
		if !ok {
			source := lost.reader.rows.sourceOf(sample)
			return nil, source.errorf("cannot skip the unreadable rows: no rows are left to replace them, because all " +
				"selected rows of this source are in missing or corrupt files; restore the files")
		}
		replaced[k] = replacement
	}
	return replaced, nil
}

// firstValue returns the first value of a sequence, or false if it is empty.
func firstValue(samples iter.Seq[int]) (int, bool) {
	for sample := range samples {
		return sample, true
	}
	return 0, false
}

// usableCandidates yields replacements for an unreadable sample. Each one is in allowedRows, comes from the same source
// as sample, and is not in a missing or corrupt file.
func (r *Replacer) usableCandidates(sample, epoch int, lost *LostFiles, allowedRows *EligibleRows) iter.Seq[int] {
	// Candidates come from the part of the mixture or concatenation that contains the sample.
	part, partStart := lost.reader.rows.componentContaining(sample)
	sampleInPart := sample - partStart
	// That part may itself have several sources, if it is a selection from a concatenation. So compare sources too.
	source := part.sourceOf(sampleInPart)
	return func(yield func(int) bool) {
		for candidate := range r.candidates(part, sampleInPart, epoch) {
			if lost.isSampleLost(part, candidate) || part.sourceOf(candidate) != source {
				continue
			}
			replacement := partStart + candidate
			if allowedRows.Has(replacement) && !yield(replacement) {
				return
			}
		}
	}
}

// componentContaining descends through nested mixtures and concatenations to the dataset that contains sample. It
// returns that dataset and the index in s of its first sample.
func (s *Set) componentContaining(sample int) (part *Set, start int) {
	part = s
	for part.children != nil {
		i := intervalIndex(part.childStarts, sample-start)
		start += part.childStarts[i]
		part = part.children[i]
	}
	return part, start
}

// sourceOf returns the source dataset that sample comes from. A packed row that may span several sources is attributed
// to the source of its first document, if that is known.
func (s *Set) sourceOf(sample int) *Set {
	node, row := s.resolveSample(sample)
	isPackedRow := node.plan != nil
	isInsideJoin := node.source != noSource // if so, the whole set belongs to one source of a mixture or concatenation
	if isPackedRow && !isInsideJoin && len(node.tables()) > 1 {
		// Several sources were joined and then packed, so use the source of the row's first document.
		if pieces := node.plan.CachedGroup(row); len(pieces) > 0 { // empty until the row's documents have been chosen
			node, _ = node.child.resolveSample(pieces[0].Document)
		}
	}
	return node
}
