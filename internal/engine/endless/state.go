package endless

import (
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// A stageState holds the read positions of an [Order] at the start of a stage, which is a part of the run
// with fixed settings. The state is not saved in checkpoints, but rebuilt by replaying the earlier stages.
//
// Each slot (an independent sequence of samples) reads the sources in a pattern that follows their weights,
// such as A A B A A B. A pattern may continue through several stages. So the rows that a slot has read are
// counted in two places: rowsInPattern has those of the current pattern, and each source's priorRows has the rest.
type stageState struct {
	pattern       sourcePattern
	rowsInPattern []int            // indexed by slot
	sources       []sourceProgress // indexed by source; each maps a slot's rows to the source's sample indices
}

// replay reconstructs each data source's read position at the start of the current stage, by counting the rows that the
// earlier stages of the run consumed.
func (o *Order) replay(seed uint64) stageState {
	slots := o.FirstSlots()
	s := stageState{rowsInPattern: make([]int, slots), sources: make([]sourceProgress, len(o.Sources))}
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

func (s *stageState) slots() int { return len(s.rowsInPattern) }

// restartSource rewinds the data source with the given id to its first row, and redistributes its samples over the
// current batch slots.
func (s *stageState) restartSource(id int, source Source, seed uint64) {
	samples := source.SlotSequences(ordering.SourceSeed(uint64(id), seed), s.slots())
	s.sources[id].restart(samples, s.slots())
}

// splitSlots subdivides each slot (share of the global batch) into the given number of parts. Each new slot starts at
// the beginning of the pattern that interleaves the data sources.
func (s *stageState) splitSlots(parts int) {
	s.rowsInPattern = make([]int, s.slots()*parts)
	for id := range s.sources {
		s.sources[id].split(parts)
	}
}

// advancePast advances each batch slot's read position by the number of rows that it read in the completed stage.
func (s *stageState) advancePast(stage Stage) {
	for slot := range s.rowsInPattern {
		s.rowsInPattern[slot] += stage.rowsReadBySlot(s.slots(), slot, stage.end())
	}
}

// flushCounts adds the rows read since the last flush to the running totals of their data sources. pattern is the order
// in which the sources were interleaved, which determines where each row came from.
func (s *stageState) flushCounts(pattern sourcePattern) {
	for source, rows := range pattern.rowsBySource(s.rowsInPattern) {
		addTo(s.sources[source].priorRows, rows)
	}
	clear(s.rowsInPattern)
}

// sample returns the data source and sample index of the k-th row that a batch slot reads in the current stage.
func (s *stageState) sample(slot, k int) (source, sample int) {
	source, earlierInPattern := s.pattern.pick(slot, s.rowsInPattern[slot]+k)
	progress := &s.sources[source]
	return source, progress.sample(slot, progress.priorRows[slot]+earlierInPattern)
}

// rowsRead returns the cumulative number of rows read, indexed by data source and then by batch slot. rowsInStage holds
// the number of rows that each slot has read, from all sources, in the current stage.
func (s *stageState) rowsRead(rowsInStage []int) [][]int {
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

// A sourcePattern interleaves data sources in proportion to their weights, such as A A B A A B for weights 2 and 1.
type sourcePattern struct {
	tree    ordering.MixingTree // has one leaf for each source with a positive weight
	sources []int               // maps a leaf index to its source index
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
	p.tree = ordering.NewMixingTree(positiveWeights, slots, ordering.StrideByHeight, ordering.NewMixingTreeRand(noEpochLength, seed))
	return p
}

// pick returns the data source that supplies the k-th row of a batch slot, and the number of earlier rows that the slot
// took from that source.
func (p sourcePattern) pick(slot, k int) (source, earlier int) {
	leaf, earlier := p.tree.Pick(slot, k)
	return p.sources[leaf], earlier
}

// rowsBySource breaks down row counts by data source. Given the total number of rows read by each batch slot, it yields
// each source's index and the number of rows that each slot read from that source.
func (p sourcePattern) rowsBySource(rows []int) iter.Seq2[int, []int] {
	return func(yield func(int, []int) bool) {
		for leaf, source := range p.sources {
			if !yield(source, p.tree.ComponentCounts(leaf, rows)) {
				return
			}
		}
	}
}
