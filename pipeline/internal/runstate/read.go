package runstate

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/sampler"
)

// Read is how much of a source a run has consumed: the rows, and how often it has had all. A
// number is -1 if the state can't tell it.
type Read struct{ Rows, Passes int }

// Read returns how much the run has consumed of each source before a position, which may lie beyond
// the end of its epoch. With accumulation, within is the number of rows that were consumed of the
// optimizer step at that position, or -1 if that is unknown. Rows that were skipped or dropped
// count as consumed, since nothing records them.
func (s State) Read(seed uint64, global int, at EpochPosition, within int) ([]Read, error) {
	at.Position += max(0, within)
	if at.Position >= s.Length() {
		at = EpochPosition{Epoch: at.Epoch + 1}
	}
	s = s.upTo(at)
	slots := 0
	if s.readsIn(Order.streams) {
		slots = global
	}
	drawn, err := s.drawn(seed, slots, at)
	if err != nil {
		return nil, err
	}
	reads := make([]Read, len(s.Sources))
	for id, source := range s.Sources {
		reads[id] = source.read(id, drawn)
		if within < 0 || within > 0 && slots > 0 && s.Mixes() { // each rank has read some of its slots
			reads[id] = Read{-1, -1}
		}
	}
	return reads, nil
}

// TooLong returns how many documents packing leaves out of a source for their length.
func (s Source) TooLong() (documents int) {
	for _, f := range s.Facts {
		if f.kind == tooLong {
			documents += f.count
		}
	}
	return documents
}

// readsIn reports whether the last stage reads a source in some kind of order.
func (s State) readsIn(is func(Order) bool) bool {
	return slices.ContainsFunc(s.last().Components, func(p Component) bool { return p.Weight > 0 && is(s.Sources[p.ID].Order) })
}

func (o Order) streams() bool       { return o.Global > 0 }
func (o Order) streamsEvenly() bool { return strings.Contains(o.text, "-evenly/") }

// drawn returns how many samples each stage has drawn from each source, up to a position.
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
	return sampler.Drawn(stages, slots, s.readsIn(Order.streamsEvenly), seed, at.Epoch, at.Position)
}

// read adds up the samples that a source has given in each stage. Rows that were appended lengthen the
// source's current epoch.
func (s Source) read(id int, drawn []map[int]int) (r Read) {
	begun := 0
	for stage, samples := range drawn {
		r.Rows += samples[id]
		begun += samples[id]
		if length := s.rowsIn(stage, s.passLength()); length > 0 {
			r.Passes += begun / length
			begun %= length
		}
	}
	if r.Rows > 0 && s.passLength() == 0 {
		r.Passes = -1
	}
	if r.Rows > 0 && slices.ContainsFunc(s.Facts, func(fact Fact) bool { return fact.kind == buckets }) {
		r.Rows = -1 // the samples are buckets
	}
	return r
}

// passLength returns the number of samples in which the source gives each of its rows once. It is 0 if it
// draws them by weights, as a mixture does.
func (s Source) passLength() int {
	if s.Order.Family == "weighted" || s.Order.Family == "mixture" {
		return 0
	}
	return max(0, s.Order.Samples)
}
