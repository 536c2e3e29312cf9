package runstate

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file computes how much of each source a run has consumed, from the saved state alone. It adds up the
// samples that were drawn in each stage, which is a period with fixed sources and weights.

// Unknown stands for a count that cannot be determined.
const Unknown = -1

// Consumption is the number of rows that a run has consumed from a source, and the number of complete passes over it.
// Either may be Unknown.
type Consumption struct {
	Rows, Passes int
	ID           int // the source's ID, or that of its latest replacement
}

// Consumed returns how much of each source the run has consumed. Skipped and dropped rows count as consumed, since
// they are not tracked.
//
// pos is the start of the current optimizer step, and extraRows is the number of rows consumed since then, or
// Unknown. extraRows is 0 except in the middle of gradient accumulation.
func (s State) Consumed(seed uint64, globalBatchSize int, pos EpochPosition, extraRows int) ([]Consumption, error) {
	isPositionUnknown := extraRows <= Unknown
	isMidStep := extraRows > 0
	if isMidStep {
		pos.Position += extraRows
	}
	if isEpochOver := pos.Position >= s.Length(); isEpochOver {
		pos = EpochPosition{Epoch: pos.Epoch + 1}
	}
	// A program may have rewound its position to before the last stage. The run then counts as if it had always
	// used the last stage's mixture.
	s = s.cloneAt(pos)
	slots := s.numSlots(globalBatchSize)
	drawn, err := s.sampleCounts(seed, slots, pos)
	if err != nil {
		return nil, err
	}
	// A streaming mixture chooses a source separately for each slot (row of the global batch). In the middle of an
	// optimizer step, the position does not tell which slots the ranks have read, and hence which sources.
	mixesBySlot := slots > 0 && s.IsMixture()
	all := make([]Consumption, len(s.Sources))
	for id, source := range s.Sources {
		all[id] = source.consumption(id, drawn)
		if isPositionUnknown || (isMidStep && mixesBySlot) {
			all[id].Rows, all[id].Passes = Unknown, Unknown
		}
	}
	return s.mergeReplacedSources(all), nil
}

// mergeReplacedSources adds the counts of each source that has replaced another one to those of the original, which
// keeps its place in the list. byID has the counts of all sources.
func (s State) mergeReplacedSources(byID []Consumption) (merged []Consumption) {
	add := func(a, b int) int {
		if a == Unknown || b == Unknown {
			return Unknown
		}
		return a + b
	}
	isMerged := map[int]bool{}
	for id, total := range byID {
		if isMerged[id] {
			continue
		}
		for next := s.Sources[id].ReplacedBy; next != 0; next = s.Sources[next].ReplacedBy {
			isMerged[next] = true
			total = Consumption{Rows: add(total.Rows, byID[next].Rows), Passes: add(total.Passes, byID[next].Passes), ID: next}
		}
		merged = append(merged, total)
	}
	return merged
}

// numSlots returns globalBatchSize if the run uses a streaming sampling order, and 0 otherwise. In a streaming order,
// each position (slot) in the global batch chooses independently which dataset to sample from.
func (s State) numSlots(globalBatchSize int) int {
	if s.anyActiveOrder(Order.isStreaming) {
		return globalBatchSize
	}
	return 0
}

// anyActiveOrder reports whether pred is true for the sampling order of any source that currently has a positive
// weight.
func (s State) anyActiveOrder(pred func(Order) bool) bool {
	return slices.ContainsFunc(s.lastStage().Components, func(p Component) bool {
		return p.Weight > 0 && pred(s.Sources[p.ID].Order)
	})
}

// sampleCounts returns the number of samples drawn from each source before pos. The result contains one map, keyed by
// source ID, for each period with fixed mixture settings. numSlots is the global batch size for a streaming sampling
// order, and 0 otherwise.
func (s State) sampleCounts(seed uint64, numSlots int, pos EpochPosition) ([]map[int]int, error) {
	if s.Length() == 0 {
		return nil, nil
	}
	evenly := s.anyActiveOrder(Order.usesStreamingEvenly)
	counts := make([]map[int]int, len(s.Stages))
	for i, stage := range s.Stages {
		var ids, weights []int
		for _, component := range stage.Components {
			if component.Weight > 0 {
				ids, weights = append(ids, component.ID), append(weights, component.Weight)
			}
		}
		if stage.Length < 1 {
			return nil, fmt.Errorf("the saved state is corrupt: stage %d has %d samples per epoch", i, stage.Length)
		}
		mix, err := ordering.NewMix(stage.Length, weights)
		if err != nil {
			return nil, err
		}
		if validEpoch := stage.Epoch >= 0 && stage.Epoch < mix.EpochLimit(); !validEpoch || stage.Position < 0 {
			return nil, fmt.Errorf("the saved state is corrupt: stage %d starts at position %d of epoch %d", i, stage.Position, stage.Epoch)
		}
		// A stage ends where the next one starts. The last one ends at pos.
		endEpoch, endPosition := pos.Epoch, min(pos.Position, stage.Length)
		if i+1 < len(s.Stages) {
			endEpoch, endPosition = s.Stages[i+1].Epoch, s.Stages[i+1].Position
		}
		start := mix.StageStart(stage.Epoch, stage.Position)
		end, err := mix.StageEnd(start, endEpoch, endPosition)
		if err != nil {
			return nil, err
		}
		// atStart(k) and atEnd(k) return the draws from the k-th component up to that moment, with one count per slot.
		schedule := ordering.NewSchedule(mix, numSlots, evenly, seed)
		atStart, atEnd := schedule.DrawsBefore(start), schedule.DrawsBefore(end)
		counts[i] = map[int]int{}
		for k, id := range ids {
			counts[i][id] = intmath.Sum(atEnd(k)) - intmath.Sum(atStart(k))
		}
	}
	return counts, nil
}

// consumption returns the total number of rows consumed from the source, and the number of complete passes over it.
// countsByStage contains the sample counts for each period of the run, keyed by source ID.
//
// If rows were appended to the source, they extend the pass that was in progress at the time.
func (s Source) consumption(sourceID int, countsByStage []map[int]int) (c Consumption) {
	c.ID = sourceID
	inCurrentPass := 0
	for stage, samples := range countsByStage {
		c.Rows += samples[sourceID]
		inCurrentPass += samples[sourceID]
		length := s.rowsAtStage(stage, s.passLength()) // the pass length at that time, before any later growth
		if length > 0 {
			c.Passes += inCurrentPass / length
			inCurrentPass %= length
		}
	}
	if c.Rows > 0 && s.passLength() == 0 { // rows that are drawn by weight form no passes
		c.Passes = Unknown
	}
	if c.Rows > 0 && s.isBucketedByLength() { // each sample is then a batch with an unknown number of rows
		c.Rows = Unknown
	}
	return c
}

// isBucketedByLength reports whether the source's rows are grouped into buckets of similar length.
func (s Source) isBucketedByLength() bool {
	return slices.ContainsFunc(s.Facts, func(fact Fact) bool { return fact.kind == buckets })
}

// passLength returns the number of samples in one pass over the source. It returns 0 if rows are drawn by
// weight, because there are no passes then.
func (s Source) passLength() int {
	if s.Order.Family == "weighted" || s.Order.Family == "mixture" {
		return 0
	}
	return max(0, s.Order.Samples)
}
