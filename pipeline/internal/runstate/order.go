package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file builds the sampling order of a run from its State. A run consists of stages, which are periods
// with fixed sources and weights. In a streaming order, each source is read as several parallel sequences of
// shards, called lanes.

// Auto is the name of the streaming order that chooses the number of lanes automatically.
const Auto = "streaming:auto"

// Data is the dataset that a pipeline currently reads, with the options that determine its order.
type Data struct {
	Set           *view.Set
	Order         string // pipeline.Config.Order
	Sampler       func(shards []int) (sampler.Order, error)
	Global, World int  // the global batch size and the world size
	Selected      bool // whether pipeline.Config.Select is set
	Accumulates   bool // whether a step is split into several batches
}

// Sources returns the sources of the mixture. Without a mixture, the set is the only source.
func (d Data) Sources() []view.Source {
	if sources := d.Set.Sources(); sources != nil {
		return sources
	}
	return []view.Source{{Set: d.Set, Weight: 1}}
}

// byLength reports whether each sample is a bucket (a group of rows), and the buckets are to be read by length.
// Each step then takes buckets of similar length, to reduce padding. That replaces the order named by d.Order.
func (d Data) byLength() bool {
	_, sorted := d.Set.Sorted() // whether the samples are buckets that are sorted by length
	return sorted && d.Order != "sequential" && d.Sampler == nil
}

// chooseLanes returns the numbers of lanes for each source. A source has one number for each separately
// ordered dataset in it, so a nested mixture has several.
func (d Data) chooseLanes() [][]int {
	sources := d.Sources()
	bySource := make([][]int, len(sources))
	if d.Order != Auto || d.byLength() {
		return bySource
	}
	var streams []lanes.Source
	for _, s := range d.Set.OrderedSets() {
		streams = append(streams, lanes.Source{Share: s.Share, Rows: s.Sizes().Units, Bytes: s.UnitBytes()})
	}
	chosen := lanes.Choose(streams, d.Global, max(1, d.World))
	// chosen is one flat list. Split it by source: [4, 2, 2] becomes [4] and [2, 2] if the second is a mixture of two.
	for i, source := range sources {
		n := len(source.OrderedSets())
		bySource[i] = chosen[:n:n]
		chosen = chosen[n:]
	}
	return bySource
}

// ChooseLanes returns the numbers of lanes of all sources as one flat list. It returns nil unless the order is [Auto].
func (d Data) ChooseLanes() []int { return slices.Concat(d.chooseLanes()...) }

// OrderWith returns the order of the whole dataset. lanes is a result of ChooseLanes.
func (d Data) OrderWith(lanes []int) (sampler.Order, error) {
	return d.buildSourceOrder(d.Set, lanes)
}

// buildSourceOrder builds the sampling order of a whole source. chosen is the source's entry in the result of
// chooseLanes.
func (d Data) buildSourceOrder(source *view.Set, chosen []int) (sampler.Order, error) {
	if d.byLength() {
		return view.Neighbours{N: source.Len(), Global: d.Global}, nil
	}
	lanesOf := map[*view.Set]int{}
	for i, s := range source.OrderedSets() {
		if i < len(chosen) {
			lanesOf[s.Set] = chosen[i]
		}
	}
	// source.Order calls the function for each dataset in the source, and combines the orders. Streaming orders
	// work on units, which are sets of shards that must be fetched together.
	return source.Order(func(s *view.Set) (sampler.Order, error) {
		switch {
		case d.Sampler != nil:
			return d.Sampler(s.Sizes().Shards)
		case d.Order == Auto:
			return sampler.StreamingEvenly(s.Sizes().Units, d.Global, lanesOf[s]), nil
		case strings.HasPrefix(d.Order, "streaming"):
			return sampler.ForBatch(d.Order, s.Sizes().Units, d.Global, 0) // 0 takes the lanes from the name, if any
		}
		// All other orders, including the default, work on single shards.
		return sampler.ForBatch(cmp.Or(d.Order, "shuffled"), s.Sizes().Shards, d.Global, 0)
	})
}

// buildRangeOrder builds the sampling order of the rows [first, end) of a source.
func (d Data) buildRangeOrder(source *view.Set, first, end int, lanes []int) (sampler.Order, error) {
	if first == 0 && end == source.Rows() {
		return d.buildSourceOrder(source, lanes)
	}
	some := source.Between(first, end)
	if some == nil {
		return nil, fmt.Errorf("the row range [%d, %d) in the saved state does not match the dataset, which has %d rows",
			first, end, source.Rows())
	}
	return d.buildSourceOrder(some, lanes)
}

// describeOrder returns a description of the sampling order of the rows [0, rows) of a source, for comparison
// with the description in a saved State.
func (d Data) describeOrder(source *view.Set, rows int, lanes []int) (Order, error) {
	order, err := d.buildRangeOrder(source, 0, rows, lanes)
	if err != nil {
		return Order{}, err
	}
	return parseOrder(order.String()), nil
}

// Build returns the order of the run, and records the order of each current source in Source.Order.
// The last stage must describe data, as it does after New and Continue.
func (s *State) Build(data Data) (sampler.Order, error) {
	if !s.Mixes() {
		order, err := data.buildSourceOrder(data.Set, s.last().Components[0].Lanes)
		if err == nil {
			s.Sources[0].Order = parseOrder(order.String())
		}
		return order, err
	}
	return s.buildMixture(data)
}

// buildMixture is Build for a mixture. It converts each stage, with the order that each source had at that time.
func (s *State) buildMixture(data Data) (sampler.Order, error) {
	stages := make([]sampler.Stage, len(s.Stages))
	for i, stage := range s.Stages {
		stages[i] = sampler.Stage{Epoch: stage.Epoch, Position: stage.Position, Length: stage.Length, Alone: stage.Alone}
	}
	if len(stages) == 1 {
		// The length becomes part of the order's name, which is saved. For a mixture that has never changed, that
		// name must contain the length that the user specified (0 if omitted), rather than the computed one.
		stages[0].Length = data.Set.GivenLength()
	}
	present := map[int]*sourceOrders{} // by ID; sources that were removed need no order
	for i, source := range data.Sources() {
		id := s.last().Components[i].ID
		present[id] = &sourceOrders{data: data, set: source.Set, Source: s.Sources[id]}
	}
	for i, stage := range s.Stages {
		for _, component := range stage.Components {
			source := sampler.Source{ID: component.ID, Dataset: sampler.Dataset{Weight: component.Weight}}
			if history := present[component.ID]; history != nil {
				// Look up the source's row count and order in stage i, and the order of any newly appended rows.
				if err := history.advance(i, component.Lanes); err != nil {
					return nil, fmt.Errorf("%s: %w", history.label(component.ID), err)
				}
				source.Rows, source.Order, source.Added = history.rows, history.order, history.added
			}
			stages[i].Sources = append(stages[i].Sources, source)
		}
	}
	for id, history := range present { // each has now advanced to the last stage
		s.Sources[id].Order = parseOrder(history.order.String())
	}
	return sampler.Staged(stages...)
}

// sourceOrders rebuilds the orders that a current source had in each stage.
type sourceOrders struct {
	Source
	data Data
	set  *view.Set

	// These describe the stage of the last call of advance.
	rows  int
	lanes []int
	order sampler.Order // the order of all rows that the source had in this stage
	added sampler.Order // the order of the rows that were appended just before this stage, or nil
}

// advance moves on to the next stage that has the source.
func (orders *sourceOrders) advance(stage int, lanes []int) (err error) {
	previousRows := orders.rows // 0 in the source's first stage
	currentRows := orders.set.Rows()
	orders.rows = orders.rowsIn(stage, currentRows) // fewer than currentRows if the source grew after this stage
	orders.added = nil
	hasGrown := previousRows > 0 && orders.rows > previousRows
	if hasGrown {
		if orders.added, err = orders.data.buildRangeOrder(orders.set, previousRows, orders.rows, lanes); err != nil {
			return err
		}
	}
	isUpToDate := orders.order != nil && orders.rows == previousRows && slices.Equal(orders.lanes, lanes)
	if !isUpToDate {
		orders.lanes = lanes
		orders.order, err = orders.data.buildRangeOrder(orders.set, 0, orders.rows, lanes)
	}
	return err
}

// label names a source in a message.
func (s Source) label(id int) string {
	if s.Name != "" {
		return fmt.Sprintf("source %q", s.Name)
	}
	return fmt.Sprintf("source %d", id)
}
