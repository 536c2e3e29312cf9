package view

import (
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// Replacer chooses replacements for lost samples, which are those in missing or corrupt files. It is safe for
// concurrent use.
//
// Each sample has a list of candidates, which depends only on the seed and the epoch. The first candidate
// that is allowed and isn't lost replaces it. So the result doesn't depend on the ranks, or on the order
// in which losses are found. Resumed runs rely on these lists, so they must not change.
type Replacer struct {
	Seed uint64
	// Everywhere spreads the replacements over all shards. It suits orders that read all shards at
	// once. Otherwise, one other shard stands in for a lost one, chosen anew in each epoch. A
	// machine then downloads and keeps as many shards as without the loss.
	Everywhere bool

	pools sync.Map // a func() candidatePool for each *Set
}

// replacementSalt keeps the permutations of a Replacer apart from those of the order.
const replacementSalt = 0x6c6f73745f726f77

// Replace returns the step with its lost samples replaced. A replacement comes from the same source and
// selection, and must be among the allowed rows. allowed is called only if a sample is lost.
//
// The samples of a step may form groups, such as buckets, whose total size is limited. A replacement must then also
// fit in its group. If none does, the lost sample is left in the step.
func (r *Replacer) Replace(step batch.Step, lost *Losses, allowed func() (*Allowed, error)) (batch.Step, error) {
	if lost.files == nil || !slices.ContainsFunc(step.Samples, lost.Has) { // fast path: nothing is lost
		return step, nil
	}
	allowedRows, err := allowed()
	if err != nil {
		return step, err
	}
	candidates := func(sample int) iter.Seq[int] { return r.usable(sample, step.Epoch, lost, allowedRows) }
	hasSizeLimit := allowedRows.Limit != nil && step.Groups != nil
	samples := slices.Clone(step.Samples)
	// Check that each lost sample has a candidate. Without a size limit, the first one is used. With a limit, the
	// replacements are chosen afterwards, group by group.
	for k, sample := range step.Samples {
		if !lost.Has(sample) {
			continue
		}
		other, ok := firstOf(candidates(sample))
		if !ok {
			return step, lost.reader.rows.sourceOf(sample).errorf("no replacement rows are available because all " +
				"selected rows of this source are in missing or corrupt files; restore the files")
		}
		if !hasSizeLimit {
			samples[k] = other
		}
	}
	if hasSizeLimit {
		for g, end := range step.Groups[1:] { // step.Groups lists the boundaries of the groups
			allowedRows.Limit.Replace(samples[step.Groups[g]:end], lost.Has, candidates)
		}
	}
	step.Samples = samples
	return step, nil
}

// firstOf returns the first value of a sequence, or false if it is empty.
func firstOf(samples iter.Seq[int]) (int, bool) {
	for sample := range samples {
		return sample, true
	}
	return 0, false
}

// usable yields the candidates for a lost sample that are allowed and aren't lost.
func (r *Replacer) usable(sample, epoch int, lost *Losses, allowedRows *Allowed) iter.Seq[int] {
	// Descend through mixtures and concatenations to the set that contains the sample.
	// That set's sample 0 has the number offset in the whole dataset.
	set, offset := lost.reader.rows, 0
	for set.children != nil {
		i := intervalIndex(set.childStarts, sample-offset)
		set, offset = set.children[i], offset+set.childStarts[i]
	}
	// set may still span several sources, as a selection from a concatenation does, so check each candidate's source.
	source := set.sourceOf(sample - offset)
	return func(yield func(int) bool) {
		for other := range r.candidates(set, sample-offset, epoch) {
			isUsable := !lost.has(set, other) && set.sourceOf(other) == source && allowedRows.Has(offset+other)
			if isUsable && !yield(offset+other) {
				return
			}
		}
	}
}

// sourceOf returns the set that a sample comes from: a table's set for a plain row, or the packed set for a packed row.
func (s *Set) sourceOf(sample int) *Set {
	leaf, i := s.find(sample)
	// If several tables were joined before packing, the packed set belongs to no source (its source is -1). Use the
	// table of the row's first document instead, provided that the row has been planned already.
	if leaf.plan != nil && leaf.source < 0 && len(leaf.tables()) > 1 {
		if pieces := leaf.plan.Planned(i); len(pieces) > 0 {
			leaf, _ = leaf.child.find(pieces[0].Document)
		}
	}
	return leaf
}

// candidatePool caches what Replacer.candidates needs to know about a set.
type candidatePool struct {
	// units lists the first sample of each non-empty unit, followed by the number of samples. A unit is a
	// group of shards that are fetched together.
	units []int

	drawn func(pos int) int // for a weighted set, the sample at each position of one epoch; otherwise nil
	draws int               // the length of that epoch
}

// poolOf returns the candidatePool of a set, which it computes on first use.
func (r *Replacer) poolOf(s *Set) candidatePool {
	get, _ := r.pools.LoadOrStore(s, sync.OnceValue(func() (p candidatePool) {
		p.units = slices.Compact(starts(s.sizes.Units))
		if s.draw != nil {
			order, _ := s.draw(sequential) // it can't fail, since the operation has succeeded
			p.drawn = order.Epoch(r.Seed^replacementSalt, 0)
			p.draws = order.Len()
		}
		return p
	}))
	return get.(func() candidatePool)()
}

// candidates yields the samples of a set that may replace one, the best first.
func (r *Replacer) candidates(s *Set, sample, epoch int) iter.Seq[int] {
	pool := r.poolOf(s)
	seed := r.Seed ^ replacementSalt
	if pool.drawn != nil { // choose from a weighted draw, so that replacements follow the weights
		return func(yield func(int) bool) {
			scatter := sampler.Shuffled(pool.draws).Epoch(seed, epoch)
			for try := range pool.draws {
				pos := scatter((sample + try) % pool.draws) // each sample starts at its own place in the shuffle
				if !yield(pool.drawn(pos)) {
					return
				}
			}
		}
	}
	return func(yield func(int) bool) {
		// Try the same offset in other units. All samples of a unit shift by the same number of units, so they
		// get distinct replacements.
		// For example, with units of 100 samples and a shift of 2, samples 105 and 106 get 305 and 306.
		unitCount := len(pool.units) - 1
		unit := intervalIndex(pool.units, sample)
		// shift orders the distances to try, in units. scatter maps each sample to a random one anywhere in the set.
		shift := sampler.Shuffled(unitCount).Epoch(seed, epoch)
		scatter := sampler.Shuffled(s.n).Epoch(seed+1, epoch)
		for try := range unitCount {
			otherUnit := (unit + shift(try)) % unitCount
			offset := sample - pool.units[unit]
			other := (pool.units[otherUnit] + offset) % s.n // spills into the following units if otherUnit is shorter
			if r.Everywhere {
				other = scatter(other)
			}
			if !yield(other) {
				return
			}
		}
		for try := range s.n { // fall back to all samples, for sets with one unit or few readable rows
			if !yield(scatter((sample + try) % s.n)) {
				return
			}
		}
	}
}
