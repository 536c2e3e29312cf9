package runstate

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file stores a State in a cursor, the saved position of a run. The string sampler.Cursor.Order has the
// form "ORDER over DATA". ORDER names the sampling order and its version, such as "keyed/1(60000)". DATA is
// either a plain description of the dataset, or "course/1 " followed by the State as JSON.

const (
	jsonFormatName = "course/"             // the name of the JSON format
	jsonPrefix     = jsonFormatName + "1 " // the prefix of the current version
)

// Text serializes s for storage in a checkpoint. It returns a plain-text description of set if that is enough to
// reconstruct s, and JSON with a version prefix otherwise.
func (s State) Text(set *view.Set) string {
	if !s.needsJSON() {
		return set.Describe()
	}
	text, _ := stablejson.Marshal(s) // cannot fail, since the state has only strings and integers
	return jsonPrefix + string(text)
}

// needsJSON reports whether s must be saved as JSON because the plain-text checkpoint format cannot represent it.
func (s State) needsJSON() bool {
	hasName := func(source Source) bool { return source.Name != "" }
	return len(s.Stages) > 1 || s.Lanes() > 0 || slices.ContainsFunc(s.Sources, hasName)
}

// HasJSONState reports whether a checkpoint's Cursor.Order string stores the run state as JSON rather than as plain
// text.
func HasJSONState(cursorOrder string) bool {
	_, data, _ := strings.Cut(cursorOrder, " over ")
	return strings.HasPrefix(data, jsonFormatName)
}

// orderVersions contains the latest version of each order that a pipeline makes.
var orderVersions = map[string]int{
	"keyed": 1, "lanes": 1, "streaming": 1, "streaming-evenly": 1, "sequential": 1, "torch": 2,
	"mixture": 1, "staged": 1, "weighted": 1, "concat": 1, "neighbours": 1,
}

// CheckVersion returns an error if cursorOrder uses a format from a newer release.
func CheckVersion(cursorOrder string) error {
	order, data, _ := strings.Cut(cursorOrder, " over ")
	// Orders can be nested, so check every "NAME/VERSION(" in the text.
	for _, match := range orderNamePattern().FindAllStringSubmatch(order, -1) {
		name, versionText := match[1], match[2]
		version, _ := strconv.Atoi(versionText) // it has only digits; on overflow, Atoi returns the largest int
		if latest, known := orderVersions[name]; known && version > latest {
			return newerVersionError(fmt.Sprintf("sampling order %s/%s", name, versionText))
		}
	}
	if HasJSONState(cursorOrder) && !strings.HasPrefix(data, jsonPrefix) {
		name, _, _ := strings.Cut(data, " ")
		return newerVersionError(fmt.Sprintf("format %.20q", name))
	}
	return nil
}

func newerVersionError(feature string) error {
	return fmt.Errorf("sampler: the saved state is from a newer version of shardfeed (unsupported %s); upgrade shardfeed", feature)
}

// ErrUnknownOrder is returned by Parse if it does not recognize the sampling order in a cursor.
var ErrUnknownOrder = errors.New("the saved state has an unknown sampling order")

// Parse decodes the run state stored in a checkpoint's Cursor.Order string.
func Parse(cursorOrder string) (s State, err error) {
	order, data, _ := strings.Cut(cursorOrder, " over ")
	if !HasJSONState(cursorOrder) {
		return parseDescription(order, data)
	}
	decoder := json.NewDecoder(strings.NewReader(strings.TrimPrefix(data, jsonPrefix)))
	decoder.DisallowUnknownFields()
	if err = decoder.Decode(&s); err == nil {
		err = s.validate()
	}
	if err != nil {
		return State{}, fmt.Errorf("sampler: the saved state is corrupt or from a newer version of shardfeed: %w", err)
	}
	return s, nil
}

// validate returns an error if s.Stages is empty, or if one of its entries is malformed or refers to an unknown
// source. Weights and positions are validated later by package sampler.
func (s State) validate() error {
	if len(s.Stages) == 0 {
		return errors.New("the saved history of dataset settings is empty")
	}
	for id, source := range s.Sources {
		if next := source.ReplacedBy; next != 0 && (next <= id || next >= len(s.Sources)) {
			return fmt.Errorf("source %d was replaced by unknown source %d", id, next)
		}
	}
	for i, stage := range s.Stages {
		isMalformed := stage.Length < 0 || len(stage.Components) == 0
		// Alone means a single dataset rather than a mixture. Only a run's first stage can be Alone.
		mayBeAlone := i == 0 && len(stage.Components) == 1
		isWronglyAlone := stage.Alone && !mayBeAlone
		if isMalformed {
			return fmt.Errorf("entry %d in the saved history of dataset settings "+
				"has an invalid epoch length (%d) or number of sources (%d)",
				i, stage.Length, len(stage.Components))
		}
		if isWronglyAlone {
			return fmt.Errorf("the saved dataset settings are inconsistent: "+
				"entry %d describes both a single dataset and a mixture", i)
		}
		seen := map[int]bool{}
		for _, component := range stage.Components {
			if component.ID >= len(s.Sources) || seen[component.ID] {
				return fmt.Errorf("entry %d in the saved history of dataset settings refers to unknown or duplicate source %d", i, component.ID)
			}
			seen[component.ID] = true
		}
	}
	return nil
}

// MarshalJSON encodes p as a flat array of its ID, weight and lane counts, to keep checkpoints small.
func (p Component) MarshalJSON() ([]byte, error) {
	return json.Marshal(append([]int{p.ID, p.Weight}, p.Lanes...))
}

// UnmarshalJSON parses the output of MarshalJSON.
func (p *Component) UnmarshalJSON(text []byte) error {
	var numbers []int
	if err := json.Unmarshal(text, &numbers); err != nil {
		return err
	}
	if len(numbers) < 2 || slices.Min(numbers) < 0 {
		return fmt.Errorf("invalid saved mixture source %v: expected non-negative integers, starting with a source index and a weight", numbers)
	}
	*p = Component{ID: numbers[0], Weight: numbers[1], Lanes: numbers[2:]}
	return nil
}
