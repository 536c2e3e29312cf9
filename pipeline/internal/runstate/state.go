// Package runstate records what a run has read, beyond what its options say: the names of its sources,
// the lanes of "streaming:auto", and the stages of a mixture that has changed. A cursor carries the
// run state, and a pipeline that resumes from it takes it over.
//
// A run that reads no mixture has one source and one stage.
package runstate

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
)

// State is the sources and stages of a run. It is a stored format.
type State struct {
	Sources []Source `json:"sources"` // all that the run has had; the index is the ID
	Stages  []Stage  `json:"stages"`
}

// Source describes a source as it was when the run last had it.
type Source struct {
	Name  string   `json:"name,omitempty"`
	Facts []Fact   `json:"facts"`
	Paths []string `json:"paths,omitempty"` // see view.Set.Paths; nil if unknown
	Order Order    `json:"order,omitzero"`
	Files Listing  `json:"files,omitzero"`
	Grown []Growth `json:"grown,omitempty"`
}

// Growth says that a source had fewer rows before a stage.
type Growth struct {
	Stage int `json:"stage"`
	Rows  int `json:"rows"`
}

// Stage is a sampler.Stage.
type Stage struct {
	Epoch    int    `json:"epoch,omitempty"`
	Position int    `json:"position,omitempty"`
	Length   int    `json:"length"`
	Alone    bool   `json:"alone,omitempty"`
	Parts    []Part `json:"parts"`
}

// Part is a source in a stage.
type Part struct {
	ID, Weight int
	Lanes      []int // for each of its view.Set.OrderedSets, if the order is "streaming:auto"
}

// New returns the run state of a run that begins. [State.Build] completes it.
func New(data Data) (c State) {
	stage := Stage{Length: data.Set.Len(), Alone: data.Set.Sources() == nil}
	chosen := data.chooseLanes()
	for id, source := range data.Sources() {
		c.Sources = append(c.Sources, Source{Name: source.Name, Facts: parseFacts(source.Facts()), Paths: source.Paths()})
		stage.Parts = append(stage.Parts, Part{ID: id, Weight: source.Weight, Lanes: chosen[id]})
	}
	c.Stages = []Stage{stage}
	if c.Mixes() && c.needsRecord() {
		for id, source := range data.Sources() {
			c.Sources[id].Files = listing(source.Set, math.MaxInt)
		}
	}
	return c
}

func (c State) last() Stage { return c.Stages[len(c.Stages)-1] }

// Length returns the number of samples in an epoch of the last stage.
func (c State) Length() int { return c.last().Length }

// Mixes reports whether the run reads a mixture.
func (c State) Mixes() bool { return !c.last().Alone }

// Lanes returns how many lanes "streaming:auto" has chosen for all sources that are read, or 0.
func (c State) Lanes() (sum int) {
	for _, part := range c.last().Parts {
		for _, n := range part.Lanes {
			if part.Weight > 0 {
				sum += n
			}
		}
	}
	return sum
}

// Starved returns the label and the lanes of a source that has far fewer lanes than its share of the
// batch needs, or "".
func (c State) Starved(global int) (label string, chosen int) {
	shares := c.last().mix().shares()
	for i, part := range c.last().Parts {
		if len(part.Lanes) == 1 && lanes.TooFew(int(2*float64(part.Lanes[0])/max(shares[i], 1e-6)), global) {
			return c.Sources[part.ID].label(part.ID), part.Lanes[0]
		}
	}
	return "", 0
}

// needsRecord reports whether the run state has more than the description of its data says.
func (c State) needsRecord() bool {
	return len(c.Stages) > 1 || c.Lanes() > 0 || slices.ContainsFunc(c.Sources, func(s Source) bool { return s.Name != "" })
}

// rowsIn returns how many rows the source had in a stage, if it has that many now.
func (s Source) rowsIn(stage, now int) int {
	for _, before := range s.Grown {
		if stage < before.Stage {
			return before.Rows
		}
	}
	return now
}

// latestPart returns the part of a source in the last stage that had it.
func (c State) latestPart(id int) Part {
	for _, stage := range slices.Backward(c.Stages) {
		if i := stage.index(id); i >= 0 {
			return stage.Parts[i]
		}
	}
	return Part{ID: id}
}
