package combinations

import (
	"math"
	"slices"
)

// This file checks what must differ between the epochs of a whole run, the replacements, and the shares of a mixture. A
// comparison with the reference cannot show these faults, because the reference has them too. Epochs are compared only
// if they have so many rows that a right run fails with a probability below about 1e-7.

// samplesByEpoch returns the samples of the rows for which keep is true, in the order of their delivery.
func samplesByEpoch(all []observation, keep func(row) bool) (samples [epochs][]int) {
	for _, s := range all {
		for _, x := range s.rows {
			if keep(x) {
				samples[s.Epoch] = append(samples[s.Epoch], x.sample)
			}
		}
	}
	return samples
}

func countDistinct(values []int) int {
	return len(slices.Compact(slices.Sorted(slices.Values(values))))
}

func (r *trial) checkEpochsDiffer(all []observation) {
	if r.repeatsLeaf { // a row does not show which part of the tree it comes from
		return
	}
	if r.Order != "sequential" && !r.buckets { // the rows within a bucket keep their order
		for leaf := range r.leafKinds {
			samples := samplesByEpoch(all, func(x row) bool { return x.id/100-1 == leaf })
			for epoch := 1; epoch < epochs && countDistinct(samples[0]) >= 12; epoch++ {
				if counts["compared orders"]++; slices.Equal(samples[epoch-1], samples[epoch]) {
					fail("an epoch repeats the order", "leaf %d in epoch %d: %v", leaf, epoch, samples[epoch])
				}
			}
		}
	}
	if !r.hasCustomSampler() {
		r.checkDrawsDiffer(r.Data, all)
	}
}

// checkDrawsDiffer checks that each weighted part of n draws other rows in some epoch. Only a join passes on new draws.
func (r *trial) checkDrawsDiffer(n *Node, all []observation) {
	if n.isJoin() {
		for _, input := range n.Inputs {
			r.checkDrawsDiffer(input, all)
		}
	}
	if n.Op != "weighted" || r.buckets {
		return
	}
	samples := samplesByEpoch(all, func(x row) bool { return n.contains(x.id) })
	if len(samples[0]) < 12 || countDistinct(samples[0]) < 8 {
		return
	}
	for epoch := range samples {
		slices.Sort(samples[epoch])
	}
	if counts["compared draws"]++; slices.Equal(samples[0], samples[1]) && slices.Equal(samples[1], samples[2]) {
		fail("every epoch has the same draw", "%v", samples[0])
	}
}

// checkNextRowReplaces checks that a bad row is replaced by the next good one, if the dataset has a single source.
func (r *trial) checkNextRowReplaces(intact, replaced []observation) {
	hasOtherRule := r.buckets || r.hasCustomSampler() || r.Data.has("lost") || r.Data.any((*Node).isJoin)
	if hasOtherRule || r.Data.Op == "configselect" || !r.model(r.Data, false).exact {
		return
	}
	good := samplesByEpoch(intact, func(x row) bool { return !r.bad(x) })[0]
	slices.Sort(good)
	for i, s := range intact {
		for k, x := range s.rows {
			next, _ := slices.BinarySearch(good, x.sample)
			if got := replaced[i].rows[k].sample; next < len(good) && got != good[next] {
				fail("not the next good row", "sample %d is replaced by %d, want %d", x.sample, got, good[next])
			}
		}
	}
}

// checkShares checks that each source of a mixture of plain rows supplies its share of the first epoch. n is the mixture,
// or a concatenation that contains it.
func (r *trial) checkShares(n *Node, all []observation) {
	if n.Op == "concat" {
		for _, input := range n.Inputs {
			r.checkShares(input, all)
		}
	}
	if !n.isMixture() || r.packed || r.buckets || r.hasCustomSampler() || r.repeatsLeaf {
		return
	}
	inputs, weights, _ := r.weights(n)
	rows, total, sum := make([]float64, len(weights)), 0.0, 0.0
	for source, input := range inputs {
		rows[source] = float64(len(samplesByEpoch(all, func(x row) bool { return n.Inputs[input].contains(x.id) })[0]))
		total += rows[source]
	}
	for _, weight := range weights {
		sum += weight
	}
	tolerance := 1.0
	if r.hasStreamingOrder() {
		tolerance = float64(len(all[0].rows))
	}
	for source, weight := range weights {
		if want := total * weight / sum; math.Abs(rows[source]-want) > tolerance {
			fail("share of a source", "source %d has %v rows, want %.1f", source, rows[source], want)
		}
	}
}
