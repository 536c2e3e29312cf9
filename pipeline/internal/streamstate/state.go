package streamstate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/runstate"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file defines the saved state of a run that has streams, and its encoding. A stream is divided into
// lanes, which are independent sequences of rows. The global batch is divided into slots, which take rows from
// the lanes. A stage is a period of the run with fixed weights and epoch length.

// The string sampler.Cursor.Order consists of one of these prefixes and a State as JSON. The oldest format
// that can express the state is used. Older releases can then load the states that they understand, and reject
// the others instead of ignoring unknown fields.
const (
	formatName = "stream/"
	format1    = formatName + "1 "
	format2    = formatName + "2 "
	format3    = formatName + "3 "
)

// prefix returns the oldest format that can hold the state.
func (s State) prefix() string {
	isRepacked := func(source Source) bool { return source.Repacked }
	lanesChanged := slices.ContainsFunc(s.Stages, sampler.EndlessStage.Renumbers)
	if lanesChanged || slices.ContainsFunc(s.Sources, isRepacked) {
		return format3
	}
	isTiedToBatchSize := func(stage sampler.EndlessStage) bool { return stage.Global > 0 }
	if slices.ContainsFunc(s.Sources, Source.needsFormat2) || slices.ContainsFunc(s.Stages, isTiedToBatchSize) {
		return format2
	}
	return format1
}

// State contains the settings and the history of a run. It is the same on all ranks, and its JSON is a stored format.
type State struct {
	Slots   int                    `json:"slots"`
	Length  int                    `json:"length,omitempty"` // the epoch length before DropLast; 0 if unlimited
	Sources []Source               `json:"sources"`          // every source that the run has ever had, indexed by ID
	Stages  []sampler.EndlessStage `json:"stages"`
	// Mixed lists the IDs of the current sources in mixture order. It is set only if the index of an unnamed
	// source differs from its ID. It does not affect the rows, so it is allowed in every format.
	Mixed []int `json:"mixed,omitempty"`
}

func (s State) last() sampler.EndlessStage { return s.Stages[len(s.Stages)-1] }

// firstSlots returns the run's initial number of slots, which the orders of non-stream sources are built for.
func (s State) firstSlots() int {
	return (&sampler.Endless{Slots: s.Slots, Stages: s.Stages}).FirstSlots()
}

// Data is the dataset that a pipeline currently reads, with the options that determine its order.
type Data struct {
	runstate.Data
	DropLast bool
	// KeepsLanes returns "" if the number of lanes of a saved source may be changed now. Otherwise it returns
	// advice on how to change it. Only Continue calls it.
	KeepsLanes func(id int) string
}

// Run is a State with the sources that are read now.
type Run struct {
	State
	Components []Component // in the order of the mixture
}

// Component is a source that is read now.
type Component struct {
	view.Source
	ID int
	// These fields are set only for a stream: see stream.Order.
	Files  []shards.StreamFile // includes the files that have gone missing since the run began
	Folder string
}

// New returns a new run over the given data.
func New(d Data) (Run, error) {
	r := Run{State: State{Slots: chooseSlots(d)}}
	for _, source := range d.Sources() {
		if err := r.add(d, source); err != nil {
			return r, err
		}
	}
	r.Length = d.length()
	r.Stages = []sampler.EndlessStage{r.stage(d)}
	return r, nil
}

// length returns the epoch length before DropLast, or 0 if it is unlimited.
func (d Data) length() int {
	if d.Set.Endless() {
		return 0
	}
	return d.Set.Len()
}

// stage returns a stage with the current weights and length, and without a position. With DropLast,
// it rounds the length down to whole steps. The rows that follow belong to the next epoch, so none
// is lost.
func (r *Run) stage(d Data) sampler.EndlessStage {
	s := sampler.EndlessStage{Length: d.Set.Len(), Weights: make([]int, len(r.Sources))}
	if d.DropLast && !d.Set.Endless() && s.Length >= d.Global {
		s.Length -= s.Length % d.Global
	}
	for _, component := range r.Components {
		s.Weights[component.ID] = component.Weight
	}
	return s
}

// Order returns the sampling order of the run. It has an entry for every source ID, even of removed sources.
func (r Run) Order(d Data) (_ *sampler.Endless, err error) {
	o := &sampler.Endless{Name: r.text(), Slots: r.Slots, Global: d.Global, Stages: r.Stages}
	for _, source := range r.Sources {
		o.Sources = append(o.Sources, sampler.EndlessSource{Lanes: source.Lanes})
	}
	first := 0 // the current sources get consecutive ranges of sample numbers
	for _, component := range r.Components {
		source := &o.Sources[component.ID]
		source.First = first
		first += component.Rows()
		if component.Stream() != nil || component.Weight == 0 {
			continue
		}
		// A dataset that is not a stream needs a sampling order of its own.
		counted := d.countedData(component.Source, r.firstSlots())
		if source.Order, err = counted.OrderWith(r.Sources[component.ID].AutoLanes); err != nil {
			return nil, err
		}
	}
	return o, o.Validate()
}

// text returns sampler.Cursor.Order. A stage that continues the one before it doesn't repeat its
// weights and length, since a run whose batch size ramps up has many stages.
func (s State) text() string {
	stages := s.Stages
	s.Stages = slices.Clone(stages)
	for i := 1; i < len(stages); i++ {
		if stages[i].Continues(stages[i-1]) && stages[i].Length == stages[i-1].Length {
			s.Stages[i].Length, s.Stages[i].Weights = 0, nil
		}
	}
	text, _ := json.Marshal(s) // cannot fail, since the state has only strings and integers
	return s.prefix() + string(text)
}

// decode parses the JSON that the text method writes, and restores the omitted weights and lengths.
func (s *State) decode(text string) error {
	if err := json.Unmarshal([]byte(text), s); err != nil {
		return err
	}
	for i := 1; i < len(s.Stages); i++ {
		stage, before := &s.Stages[i], s.Stages[i-1]
		if stage.Length == 0 && stage.Weights == nil {
			stage.Length, stage.Weights = before.Length, before.Weights
		}
	}
	return s.validate()
}

// Describes reports whether a sampler.Cursor.Order is from a run with streams.
func Describes(cursorOrder string) bool { return strings.HasPrefix(cursorOrder, formatName) }

// Parse returns the state of a sampler.Cursor.Order.
func Parse(cursorOrder string) (s State, err error) {
	var text string
	var isKnownFormat bool
	for _, format := range []string{format1, format2, format3} {
		if text, isKnownFormat = strings.CutPrefix(cursorOrder, format); isKnownFormat {
			break
		}
	}
	switch {
	case !Describes(cursorOrder):
		return s, errors.New("sampler: the saved state is from a different dataset: " +
			"the current dataset contains a stream, but the saved dataset did not; restore the original dataset, " +
			"or start a new run")
	case !isKnownFormat:
		return s, fmt.Errorf("sampler: the saved state is from a newer version of shardfeed (unsupported format "+
			"%.10q); upgrade shardfeed", cursorOrder)
	}
	if err := s.decode(text); err != nil {
		return s, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	return s, nil
}

// isValid reports whether a decoded source is either a well-formed stream or a well-formed non-stream dataset.
func (s Source) isValid() bool {
	if s.Listing == nil { // not a stream
		return s.Lanes == 0 && !slices.ContainsFunc(s.AutoLanes, func(n int) bool { return n < 0 })
	}
	hasFiles := s.Listing.Files > 0 && len(s.Listing.Cells) > 0
	lanesInRange := slices.Min(s.AllLanes()) > 0 && slices.Max(s.AllLanes()) <= bookmark.MaxLanes
	return hasFiles && lanesInRange
}

// validate returns an error if a decoded state is inconsistent.
func (s *State) validate() error {
	for id, source := range s.Sources {
		if !source.isValid() {
			return fmt.Errorf("the saved file list or number of lanes (parallel readers) is invalid for source %d", id)
		}
	}
	for i, id := range s.Mixed {
		if id < 0 || id >= len(s.Sources) || slices.Contains(s.Mixed[:i], id) {
			return fmt.Errorf("the mixture refers to unknown or duplicate source %d", id)
		}
	}
	if len(s.Stages) == 0 {
		return errors.New("the saved history of dataset settings is empty")
	}
	// Let package sampler validate the slots and stages, in an order with placeholder sources.
	o := sampler.Endless{
		Slots:   s.Slots,
		Global:  cmp.Or(s.last().Global, s.Slots),
		Sources: make([]sampler.EndlessSource, len(s.Sources)),
		Stages:  s.Stages,
	}
	return o.Validate()
}
