package runstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/engine/lanes"
	"github.com/shardfeed/shardfeed/internal/engine/ordername"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file builds the sampling order of one source from the pipeline's options. In a streaming order, a source is
// read as several parallel sequences of shards, called lanes.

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
	MidStep       bool // whether the run resumes between two batches of such a step
}

// Sources returns the datasets in the mixture, or a single entry if d is not a mixture.
func (d Data) Sources() []view.Source {
	if sources := d.Set.Sources(); sources != nil {
		return sources
	}
	return []view.Source{{Set: d.Set, Weight: 1}}
}

// groupsByLength reports whether each step should contain samples of similar length, to reduce padding. This is the
// case if the dataset consists of buckets sorted by length, unless the user chose the "sequential" order or a custom
// sampler.
func (d Data) groupsByLength() bool {
	_, hasSortedBuckets := d.Set.BucketLayout()
	return hasSortedBuckets && d.Order != "sequential" && d.Sampler == nil
}

// lanesBySource chooses how many shards each source reads in parallel (its lane count). A source that is itself a
// mixture gets one count per nested dataset. All lists are empty unless the sampling order is "streaming:auto".
func (d Data) lanesBySource() [][]int {
	sources := d.Sources()
	bySource := make([][]int, len(sources))
	if d.Order != Auto || d.groupsByLength() {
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

// ChooseLanes chooses how many shards to read in parallel (the lane count) for each dataset in d. It returns nil
// unless the sampling order is [Auto].
func (d Data) ChooseLanes() []int { return slices.Concat(d.lanesBySource()...) }

// BuildOrder builds the sampling order for the whole dataset. laneCounts specifies how many shards to read in
// parallel, as returned by ChooseLanes.
func (d Data) BuildOrder(laneCounts []int) (sampler.Order, error) {
	return d.buildSourceOrder(d.Set, laneCounts)
}

// buildSourceOrder builds the sampling order for all rows of source. laneCounts is used only by "streaming:auto", and
// specifies how many shards to read in parallel from each dataset in source.
func (d Data) buildSourceOrder(source *view.Set, laneCounts []int) (sampler.Order, error) {
	if d.groupsByLength() {
		return view.BlockShuffle{N: source.Len(), Global: d.Global}, nil
	}
	lanesOf := map[*view.Set]int{}
	for i, s := range source.OrderedSets() {
		if i < len(laneCounts) {
			lanesOf[s.Set] = laneCounts[i]
		}
	}
	const lanesFromName = 0 // makes Parse use the number in a name such as "streaming:64", or else its default
	// source.Order calls the function for each dataset in the source, and combines the orders. Streaming orders
	// work on units, which are sets of shards that must be fetched together.
	return source.Order(func(s *view.Set) (sampler.Order, error) {
		switch {
		case d.Sampler != nil:
			return d.Sampler(s.Sizes().Shards)
		case d.Order == Auto:
			return sampler.StreamingEvenly(s.Sizes().Units, d.Global, lanesOf[s]), nil
		case strings.HasPrefix(d.Order, "streaming"):
			return ordername.Parse(d.Order, s.Sizes().Units, d.Global, lanesFromName)
		}
		// All other orders, including the default, work on single shards.
		return ordername.Parse(cmp.Or(d.Order, "shuffled"), s.Sizes().Shards, d.Global, lanesFromName)
	})
}

// buildRangeOrder builds the sampling order of the rows [first, end) of a source.
func (d Data) buildRangeOrder(source *view.Set, first, end int, laneCounts []int) (sampler.Order, error) {
	if first == 0 && end == source.Rows() {
		return d.buildSourceOrder(source, laneCounts)
	}
	subset := source.RowRange(first, end)
	if subset == nil {
		return nil, fmt.Errorf("the row range [%d, %d) in the saved state does not match the dataset, which has %d rows",
			first, end, source.Rows())
	}
	return d.buildSourceOrder(subset, laneCounts)
}

// describeOrder returns a description of the sampling order for the first n rows of source, for comparison with the
// one in a checkpoint.
func (d Data) describeOrder(source *view.Set, n int, laneCounts []int) (Order, error) {
	order, err := d.buildRangeOrder(source, 0, n, laneCounts)
	if err != nil {
		return Order{}, err
	}
	return parseOrder(order.String()), nil
}
