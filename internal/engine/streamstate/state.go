package streamstate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
)

// This file defines and encodes the checkpointed state of a run that reads streams. A stream is divided into lanes,
// which are independent sequences of rows. The global batch is divided into slots, which take rows from the lanes. A
// stage is a period of the run with fixed weights and epoch length.

// State holds the settings and history of a training run that reads streams. It is the same on all ranks. Checkpoints
// store it as JSON, so the encoding must remain compatible.
type State struct {
	Slots   int             `json:"slots"`
	Length  int             `json:"length,omitempty"` // the epoch length before DropLast; 0 if unlimited
	Sources []Source        `json:"sources"`          // every source that the run has ever had, indexed by ID
	Stages  []endless.Stage `json:"stages"`
	// MixtureIDs lists the IDs of the current sources in mixture order. A source is normally recognized by its name,
	// or by an index that equals its ID, so MixtureIDs is set only after an unnamed source has moved. It does
	// not affect the rows, so older releases may ignore it.
	MixtureIDs []int `json:"mixed,omitempty"`
}

func (s State) lastStage() endless.Stage { return s.Stages[len(s.Stages)-1] }

// initialSlots returns the number of slots (partitions of the global batch) that the run started with. A resume may add
// slots, but random-access datasets keep using this number so that their order stays the same.
func (s State) initialSlots() int {
	return (&endless.Order{Slots: s.Slots, Stages: s.Stages}).FirstSlots()
}

// The string sampler.Cursor.Order consists of one of these prefixes and a State as JSON. The oldest format
// that can express the state is used. Older releases can then load the states that they understand, and reject
// the others instead of ignoring unknown fields.
const (
	formatName = "stream/"
	format1    = formatName + "1 "
	format2    = formatName + "2 "
	format3    = formatName + "3 "
)

// encode serializes s for a checkpoint, as a format prefix followed by JSON.
//
// A batch size ramp-up creates many stages with the same weights and epoch length. To save space, those fields are
// omitted when they repeat the previous stage.
func (s State) encode() string {
	stages := s.Stages
	s.Stages = slices.Clone(stages)
	for i := 1; i < len(stages); i++ {
		if stages[i].Continues(stages[i-1]) && stages[i].Length == stages[i-1].Length {
			s.Stages[i].Length, s.Stages[i].Weights = 0, nil
		}
	}
	text, _ := stablejson.Marshal(s) // cannot fail, since the state has only strings and integers
	return s.formatPrefix() + string(text)
}

// formatPrefix returns the prefix of the oldest checkpoint format that can represent s.
func (s State) formatPrefix() string {
	isRepacked := func(source Source) bool { return source.Repacked } // Packing.TooLong has changed
	lanesChanged := slices.ContainsFunc(s.Stages, endless.Stage.Renumbers)
	if lanesChanged || slices.ContainsFunc(s.Sources, isRepacked) {
		return format3
	}
	if slices.ContainsFunc(s.Sources, Source.needsFormat2) || slices.ContainsFunc(s.Stages, hasFixedBatchSize) {
		return format2
	}
	return format1
}

// IsStreamOrder reports whether cursorOrder, the Order field of a sampler.Cursor, was saved by a run that reads
// streams.
func IsStreamOrder(cursorOrder string) bool { return strings.HasPrefix(cursorOrder, formatName) }

// Parse decodes and validates the State stored in cursorOrder, the Order field of a sampler.Cursor.
func Parse(cursorOrder string) (s State, err error) {
	if !IsStreamOrder(cursorOrder) {
		return s, errors.New("sampler: the saved state is from a different dataset: " +
			"the current dataset contains a stream, but the saved dataset did not; restore the original dataset, " +
			"or start a new run")
	}
	text, isKnownFormat := cutFormat(cursorOrder)
	if !isKnownFormat {
		return s, fmt.Errorf("sampler: the saved state is from a newer version of shardfeed (unsupported format "+
			"%.10q); upgrade shardfeed", cursorOrder)
	}
	if err := s.decode(text); err != nil {
		return s, fmt.Errorf("sampler: the saved state is corrupt: %w", err)
	}
	return s, nil
}

// cutFormat removes the format prefix, such as "stream/1 ", from cursorOrder and returns the remaining JSON. found is
// false if the prefix is not recognized.
func cutFormat(cursorOrder string) (text string, found bool) {
	for _, format := range []string{format1, format2, format3} {
		if text, found := strings.CutPrefix(cursorOrder, format); found {
			return text, true
		}
	}
	return "", false
}

// decode parses and validates the JSON written by encode, restoring the weights and epoch lengths that were omitted to
// save space.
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

// validate returns an error if a decoded state is inconsistent.
func (s *State) validate() error {
	for id, source := range s.Sources {
		if !source.isValid() {
			return fmt.Errorf("the saved file list or number of lanes (parallel readers) is invalid for source %d", id)
		}
	}
	for i, id := range s.MixtureIDs {
		if id < 0 || id >= len(s.Sources) || slices.Contains(s.MixtureIDs[:i], id) {
			return fmt.Errorf("the mixture refers to unknown or duplicate source %d", id)
		}
	}
	if len(s.Stages) == 0 {
		return errors.New("the checkpoint does not record which dataset settings the run used")
	}
	// Let package sampler validate the slots and stages. It needs only the number of sources, and a global batch size
	// that the last stage supports. If that stage stores none, one row per slot will do.
	o := endless.Order{
		Slots:   s.Slots,
		Global:  cmp.Or(s.lastStage().Global, s.Slots),
		Sources: make([]endless.Source, len(s.Sources)),
		Stages:  s.Stages,
	}
	return o.Validate()
}
