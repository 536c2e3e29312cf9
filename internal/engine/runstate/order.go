package runstate

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file builds the sampling order of a whole run from its State. A run over a mixture consists of stages, which
// are periods with fixed sources and weights. Its order needs the order that each source had in each stage.

// Build returns the run's sampling order, and records each current source's own order in Source.Order. The latest
// settings in s must match the given data, as they do after New and Continue.
func (s *State) Build(data Data) (sampler.Order, error) {
	if !s.IsMixture() {
		order, err := data.buildSourceOrder(data.Set, s.lastStage().Components[0].Lanes)
		if err == nil {
			s.Sources[0].Order = parseOrder(order.String())
		}
		return order, err
	}
	return s.buildMixture(data)
}

// buildMixture builds the sampling order for a mixture of datasets, taking into account all past changes to its
// sources and weights.
func (s *State) buildMixture(data Data) (sampler.Order, error) {
	// Each current source gets a builder, by its ID. Sources that were removed from the mixture need no order.
	builders := map[int]*sourceBuilder{}
	for i, source := range data.Sources() {
		id := s.lastStage().Components[i].ID
		builders[id] = &sourceBuilder{saved: s.Sources[id], set: source.Set, data: data}
	}
	stages := make([]sampler.Stage, len(s.Stages))
	for i, stage := range s.Stages {
		stages[i] = sampler.Stage{Epoch: stage.Epoch, Position: stage.Position, Length: stage.Length, Alone: stage.Alone}
		for _, component := range stage.Components {
			source := sampler.Source{ID: component.ID, Dataset: sampler.Dataset{Weight: component.Weight}}
			if builder := builders[component.ID]; builder != nil {
				built, err := builder.build(i, component.Lanes)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", builder.saved.label(component.ID), err)
				}
				source.Rows, source.Order, source.Added = built.rows, built.order, built.addedOrder
			}
			stages[i].Sources = append(stages[i].Sources, source)
		}
	}
	if len(stages) == 1 {
		// The mixture has never changed. Its order's name, which includes the epoch length, must then match the names
		// in saved cursors. They have the length that the user specified (0 if omitted), not the computed one.
		stages[0].Length = data.Set.RequestedLength()
	}
	for id, builder := range builders {
		s.Sources[id].Order = parseOrder(builder.latest.order.String())
	}
	return sampler.Staged(stages...)
}

// sourceBuilder builds the orders that a current source had in successive stages. They differ if the source has grown,
// or if its lanes (the number of shards that are read in parallel) have changed. For example, a source that grew from
// 6 to 8 rows has an order of 6 rows in the earlier stages. The next stage needs two orders: one for all 8 rows, and
// one for just the 2 added rows, which finish the source's interrupted epoch.
type sourceBuilder struct {
	saved  Source    // records when the source has grown
	set    *view.Set // the current rows
	data   Data
	latest sourceSnapshot // the last result of build; zero before the first
}

// sourceSnapshot holds a source's size and sampling order during one stage of a run, that is, a period with fixed
// mixture settings.
type sourceSnapshot struct {
	rows       int           // the number of rows
	lanes      []int         // the number of shards read in parallel, for each dataset in the source
	order      sampler.Order // the sampling order for all rows
	addedOrder sampler.Order // the sampling order for the rows appended since the previous stage, or nil
}

// build returns the source's size and sampling order in the given stage of the run's history. It must be called once
// for each stage that includes the source, in chronological order.
func (b *sourceBuilder) build(stageIndex int, laneCounts []int) (built sourceSnapshot, err error) {
	previous := b.latest
	built = sourceSnapshot{rows: b.saved.rowsAtStage(stageIndex, b.set.Rows()), lanes: laneCounts}
	if hasGrown := previous.rows > 0 && built.rows > previous.rows; hasGrown {
		if built.addedOrder, err = b.data.buildRangeOrder(b.set, previous.rows, built.rows, laneCounts); err != nil {
			return built, err
		}
	}
	isUnchanged := built.rows == previous.rows && slices.Equal(laneCounts, previous.lanes)
	if isUnchanged && previous.order != nil {
		built.order = previous.order
	} else {
		built.order, err = b.data.buildRangeOrder(b.set, 0, built.rows, laneCounts)
		if err != nil {
			return built, err
		}
	}
	b.latest = built
	return built, nil
}
