package sampler

import (
	"iter"
	"slices"
)

// An endlessState holds the read positions of an [Endless] order at the start of a stage, which is a part of the run
// with fixed settings. The state is not saved in checkpoints, but rebuilt by replaying the earlier stages.
//
// Each slot (an independent sequence of samples) reads the sources in a pattern that follows their weights,
// such as A A B A A B. A pattern may continue through several stages. So the rows that a slot has read are
// counted in two places: rowsInPattern has those of the current pattern, and each source's priorRows has the rest.
type endlessState struct {
	pattern       sourcePattern
	rowsInPattern []int            // indexed by slot
	sources       []sourceProgress // indexed by source; each maps a slot's rows to the source's sample indices
}

// replay returns the state at the start of the current stage.
func (o *Endless) replay(seed uint64) endlessState {
	slots := o.FirstSlots()
	s := endlessState{rowsInPattern: make([]int, slots), sources: make([]sourceProgress, len(o.Sources))}
	for id := range o.Sources {
		s.restartSource(id, o.Sources[id], seed)
	}
	for i, stage := range o.Stages {
		if stage.Split > 1 {
			s.splitSlots(stage.Split)
		}
		for _, id := range stage.Restarts {
			s.restartSource(id, o.Sources[id], seed)
		}
		if isPast := i < len(o.Stages)-1; isPast {
			s.advancePast(stage)
			if patternEnds := !o.Stages[i+1].Continues(stage); patternEnds {
				s.flushCounts(newSourcePattern(stage.Weights, s.slots(), seed))
			}
		}
	}
	s.pattern = newSourcePattern(o.currentStage().Weights, o.Slots, seed)
	return s
}

func (s *endlessState) slots() int { return len(s.rowsInPattern) }

// restartSource divides a source among the current slots, starting from its first row.
func (s *endlessState) restartSource(id int, source EndlessSource, seed uint64) {
	samples := source.slotSequences(sourceSeed(uint64(id), seed), s.slots())
	s.sources[id].restart(samples, s.slots())
}

// splitSlots divides each slot into parts. A split always starts a new pattern.
func (s *endlessState) splitSlots(parts int) {
	s.rowsInPattern = make([]int, s.slots()*parts)
	for id := range s.sources {
		s.sources[id].split(parts)
	}
}

// advancePast counts all rows that a past stage read.
func (s *endlessState) advancePast(stage EndlessStage) {
	for slot := range s.rowsInPattern {
		s.rowsInPattern[slot] += stage.rowsSupplied(s.slots(), slot, stage.end())
	}
}

// flushCounts moves the counts from rowsInPattern to the sources that the pattern read.
func (s *endlessState) flushCounts(pattern sourcePattern) {
	for source, rows := range pattern.rowsBySource(s.rowsInPattern) {
		addTo(s.sources[source].priorRows, rows)
	}
	clear(s.rowsInPattern)
}

// sample returns a slot's k-th sample since the start of the stage, as a source and a sample index in that source.
func (s *endlessState) sample(slot, k int) (source, sample int) {
	source, earlierInPattern := s.pattern.pick(slot, s.rowsInPattern[slot]+k)
	progress := &s.sources[source]
	return source, progress.sample(slot, progress.priorRows[slot]+earlierInPattern)
}

// rowsRead returns how many rows each slot has read from each source, once it has read rowsInStage[slot] rows
// in the stage. The result is indexed by source, and then by slot.
func (s *endlessState) rowsRead(rowsInStage []int) [][]int {
	rowsInPattern := slices.Clone(s.rowsInPattern)
	addTo(rowsInPattern, rowsInStage)
	counts := make([][]int, len(s.sources))
	for source := range counts {
		counts[source] = slices.Clone(s.sources[source].priorRows)
	}
	for source, rows := range s.pattern.rowsBySource(rowsInPattern) {
		addTo(counts[source], rows)
	}
	return counts
}

// addTo adds counts to sums, element by element.
func addTo(sums, counts []int) {
	for i, n := range counts {
		sums[i] += n
	}
}

// A sourcePattern decides which source each slot reads next, for one set of weights.
type sourcePattern struct {
	tree    mixingTree // has one leaf for each source with a positive weight
	sources []int      // the source of each leaf
}

func newSourcePattern(weights []int, slots int, seed uint64) (p sourcePattern) {
	var positiveWeights []int
	for source, weight := range weights {
		if weight > 0 {
			positiveWeights = append(positiveWeights, weight)
			p.sources = append(p.sources, source)
		}
	}
	const noEpochLength = 0 // the pattern continues across epochs
	p.tree = newMixingTree(positiveWeights, slots, strideByHeight, mixingTreeRand(noEpochLength, seed))
	return p
}

// pick returns the source of a slot's k-th row, and how many of the slot's earlier rows came from that source.
func (p sourcePattern) pick(slot, k int) (source, earlier int) {
	leaf, earlier := p.tree.pick(slot, k)
	return p.sources[leaf], earlier
}

// rowsBySource yields each source of the pattern, and how many of every slot's first rows[slot] rows come from it.
func (p sourcePattern) rowsBySource(rows []int) iter.Seq2[int, []int] {
	return func(yield func(int, []int) bool) {
		for leaf, source := range p.sources {
			if !yield(source, p.tree.countFrom(leaf, rows)) {
				return
			}
		}
	}
}
