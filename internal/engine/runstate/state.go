package runstate

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/engine/lanes"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
)

// State is the history of a run that is needed to resume it: the datasets (sources) that it has read, and how
// they were mixed over time. It is saved in the run's cursor, and is the same on all ranks. Its JSON is a
// stored format.
type State struct {
	Sources []Source `json:"sources"` // every source that the run has ever had, indexed by ID
	Stages  []Stage  `json:"stages"`
}

// Source describes a dataset as it was when the run last used it.
type Source struct {
	Name  string        `json:"name,omitempty"`
	Facts []Fact        `json:"facts"`           // statements about the rows, such as "60000 rows"
	Paths []string      `json:"paths,omitempty"` // see view.Set.Paths; nil if the cursor does not contain them
	Order Order         `json:"order,omitzero"`  // the name of the sampling order
	Files releasedFiles `json:"files,omitzero"`
	Grown []Growth      `json:"grown,omitempty"`
	// ReplacedBy is the ID of the source that took over after the files of this one were replaced, or 0.
	ReplacedBy int `json:"replaced_by,omitempty"`

	fingerprint fingerprint.Source // stored in the cursor's prefix rather than in the JSON
}

// Growth records that rows were appended to a source: before the stage with the index Stage, it had
// only Rows rows.
type Growth struct {
	Stage int `json:"stage"`
	Rows  int `json:"rows"`
}

// Stage is a period of a run with fixed sources and weights. It is the stored form of a sampler.Stage. It
// begins at sample Position of epoch Epoch, and its epochs have Length samples. Alone means that the run read
// a single dataset rather than a mixture, which is possible only in the first stage.
type Stage struct {
	Epoch      int         `json:"epoch,omitempty"`
	Position   int         `json:"position,omitempty"`
	Length     int         `json:"length"`
	Alone      bool        `json:"alone,omitempty"`
	Components []Component `json:"parts"`
}

// Component contains the settings of one source in one stage.
type Component struct {
	ID, Weight int
	// Lanes is the number of shard sequences that are read in parallel. A source that is itself a mixture has a
	// number for each of its datasets. Lanes is set only for the order "streaming:auto".
	Lanes []int
}

// New returns the state of a new run. Source.Order is left unset until [State.Build] is called.
func New(data Data) (s State) {
	stage := Stage{Length: data.Set.Len(), Alone: data.Set.Sources() == nil}
	chosen := data.lanesBySource()
	for id, source := range data.Sources() {
		s.Sources = append(s.Sources, Source{
			Name:        source.Name,
			Facts:       parseFacts(source.Properties()),
			Paths:       source.Paths(),
			fingerprint: source.Fingerprint().Source,
		})
		stage.Components = append(stage.Components, Component{ID: id, Weight: source.Weight, Lanes: chosen[id]})
	}
	s.Stages = []Stage{stage}
	return s
}

func (s State) lastStage() Stage { return s.Stages[len(s.Stages)-1] }

// Length returns the number of samples per epoch under the run's most recent settings.
func (s State) Length() int { return s.lastStage().Length }

// IsMixture reports whether the run reads a mixture.
func (s State) IsMixture() bool { return !s.lastStage().Alone }

// Lanes returns the total number of shards that the "streaming:auto" sampling order reads in parallel from the active
// sources. It returns 0 for other orders.
func (s State) Lanes() (sum int) {
	for _, component := range s.lastStage().Components {
		if component.Weight > 0 {
			sum += intmath.Sum(component.Lanes)
		}
	}
	return sum
}

// SourceWithTooFewLanes finds a source with far too few lanes (parallel shard readers) to shuffle its share of the
// global batch well. It returns the source's label and lane count. The label is "" if there is no such source.
func (s State) SourceWithTooFewLanes(global int) (label string, sourceLanes int) {
	shares := s.lastStage().mix().normalizedWeights()
	for i, component := range s.lastStage().Components {
		if len(component.Lanes) != 1 { // the source has no lanes, or is a nested mixture
			continue
		}
		// TooFew expects the lanes of a whole batch, so divide by the source's share: 4 lanes for a quarter of the
		// batch are like 16 for all of it.
		const tolerance = 2           // counts each lane twice, so that only a large shortage is reported
		share := max(shares[i], 1e-6) // avoids dividing by zero
		scaled := int(tolerance * float64(component.Lanes[0]) / share)
		if lanes.TooFew(scaled, global) {
			return s.Sources[component.ID].label(component.ID), component.Lanes[0]
		}
	}
	return "", 0
}

// latestSourceSettings returns the most recent mixture settings, such as the weight, recorded for the given source.
func (s State) latestSourceSettings(sourceID int) Component {
	for _, stage := range slices.Backward(s.Stages) {
		if i := stage.componentIndex(sourceID); i >= 0 {
			return stage.Components[i]
		}
	}
	return Component{ID: sourceID}
}

// cloneAt returns a copy of s for a run that resumes at pos. If the user has rewound pos to before the most recent
// mixture change, the copy omits the history, as if the latest settings had applied from the start.
func (s State) cloneAt(pos EpochPosition) State {
	s = State{slices.Clone(s.Sources), slices.Clone(s.Stages)}
	last := s.lastStage()
	hasReachedLast := pos.Epoch > last.Epoch || (pos.Epoch == last.Epoch && pos.Position >= last.Position)
	if hasReachedLast {
		return s
	}
	last.Epoch, last.Position = 0, 0
	s.Stages = []Stage{last}
	for id := range s.Sources {
		s.Sources[id].Grown = nil
	}
	return s
}

// componentIndex returns the index of the given source in s.Components, or -1 if it is not present.
func (s Stage) componentIndex(sourceID int) int {
	return slices.IndexFunc(s.Components, func(p Component) bool { return p.ID == sourceID })
}

// mix returns the mixture weights and epoch length stored in s.
func (s Stage) mix() Mix {
	m := Mix{Length: s.Length}
	for _, component := range s.Components {
		m.Weights = append(m.Weights, component.Weight)
	}
	return m
}

// rowsAtStage returns the number of rows that the source had at the given stage of the run's history. It returns
// currentRows if no rows have been appended since then.
func (s Source) rowsAtStage(stageIndex, currentRows int) int {
	for _, growth := range s.Grown { // the first growth after the stage has the row count until then
		if stageIndex < growth.Stage {
			return growth.Rows
		}
	}
	return currentRows
}

// label returns a name for the source to use in messages. An unnamed source is identified by id.
func (s Source) label(id int) string {
	if s.Name != "" {
		return fmt.Sprintf("source %q", s.Name)
	}
	return fmt.Sprintf("source %d", id)
}
