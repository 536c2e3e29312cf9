package runstate

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file computes how much of each source a run has consumed, from the saved state alone. It adds up the
// samples that were drawn in each stage, which is a period with fixed sources and weights.

// Read is the number of rows that a run has consumed from a source, and the number of complete passes over it.
// A field is -1 if it cannot be determined.
type Read struct{ Rows, Passes int }

// Read returns how much of each source the run has consumed before a position, which may lie beyond the end of
// its epoch. Skipped and dropped rows count as consumed, since nothing records them.
//
// global is the global batch size. at is the start of an optimizer step. within is the number of rows consumed
// since then: usually 0, positive in the middle of gradient accumulation, and -1 if unknown.
func (s State) Read(seed uint64, global int, at EpochPosition, within int) ([]Read, error) {
	at.Position += max(0, within)
	if at.Position >= s.Length() {
		at = EpochPosition{Epoch: at.Epoch + 1}
	}
	s = s.upTo(at) // drops the history if the position lies before the last stage
	// A slot is an index in the global batch. A streaming mixture draws the sources for each slot independently, so
	// the counts depend on the number of slots. For other orders, that number is 0.
	slots := 0
	if s.anyActiveOrder(Order.streams) {
		slots = global
	}
	drawn, err := s.drawn(seed, slots, at)
	if err != nil {
		return nil, err
	}
	// The ranks read different slots, so such a mixture cannot be counted in the middle of an optimizer step.
	mixesBySlot := slots > 0 && s.Mixes()
	isMidStep := within > 0
	isUnknown := within < 0 || (isMidStep && mixesBySlot)
	reads := make([]Read, len(s.Sources))
	for id, source := range s.Sources {
		if isUnknown {
			reads[id] = Read{Rows: -1, Passes: -1}
		} else {
			reads[id] = source.read(id, drawn)
		}
	}
	return reads, nil
}

// TooLong returns how many of the source's documents packing drops because they are too long.
func (s Source) TooLong() (documents int) {
	for _, f := range s.Facts {
		if f.kind == tooLong {
			documents += f.count
		}
	}
	return documents
}

// anyActiveOrder reports whether the order of any source that is currently read satisfies matches.
func (s State) anyActiveOrder(matches func(Order) bool) bool {
	return slices.ContainsFunc(s.last().Components, func(p Component) bool {
		return p.Weight > 0 && matches(s.Sources[p.ID].Order)
	})
}

// streams reports whether o is a streaming order. Global is set only for those.
func (o Order) streams() bool { return o.Global > 0 }

// streamsEvenly reports whether o uses sampler.StreamingEvenly.
func (o Order) streamsEvenly() bool { return strings.Contains(o.text, "-evenly/") }

// drawn returns the number of samples drawn before a position, indexed by stage and then by source ID.
func (s State) drawn(seed uint64, slots int, at EpochPosition) ([]map[int]int, error) {
	if s.Length() == 0 {
		return nil, nil
	}
	stages := make([]sampler.Stage, len(s.Stages))
	for i, stage := range s.Stages {
		stages[i] = sampler.Stage{Epoch: stage.Epoch, Position: stage.Position, Length: stage.Length}
		for _, component := range stage.Components {
			stages[i].Sources = append(stages[i].Sources, sampler.Source{ID: component.ID, Dataset: sampler.Dataset{Weight: component.Weight}})
		}
	}
	return sampler.Drawn(stages, slots, s.anyActiveOrder(Order.streamsEvenly), seed, at.Epoch, at.Position)
}

// read adds up the samples that were drawn from a source in each stage, and counts its complete passes.
//
// Appended rows lengthen the current pass. For example, 13 samples from 10 rows are one pass and 3 rows of the
// second. If the source then grows to 20 rows, the second pass has 20 - 3 = 17 rows left.
func (s Source) read(id int, drawn []map[int]int) (r Read) {
	inCurrentPass := 0
	for stage, samples := range drawn {
		r.Rows += samples[id]
		inCurrentPass += samples[id]
		length := s.rowsIn(stage, s.passLength()) // the pass length at that time, before any later growth
		if length > 0 {
			r.Passes += inCurrentPass / length
			inCurrentPass %= length
		}
	}
	if r.Rows > 0 && s.passLength() == 0 {
		r.Passes = -1
	}
	if r.Rows > 0 && slices.ContainsFunc(s.Facts, func(fact Fact) bool { return fact.kind == buckets }) {
		r.Rows = -1 // each sample is a bucket with an unknown number of rows
	}
	return r
}

// passLength returns the number of samples in one pass over the source. It returns 0 if rows are drawn by
// weight, because there are no passes then.
func (s Source) passLength() int {
	if s.Order.Family == "weighted" || s.Order.Family == "mixture" {
		return 0
	}
	return max(0, s.Order.Samples)
}
