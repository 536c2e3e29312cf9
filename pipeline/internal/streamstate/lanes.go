package streamstate

import (
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// Each lane keeps a file open and a few windows in memory, and the first batch waits for a window
// of each. More lanes shuffle better, and let more ranks read their own files. The choice must not
// depend on the number of ranks, or the rows would.
const (
	usualLanes   = 64  // for one stream at most, unless its packed batches are very large
	mixtureLanes = 256 // for all streams of a mixture, by their weights
	fewLanes     = 8   // which even a stream with a small weight may have
)

// mostLanes returns the limit for one stream. Packed rows are so long that a rank has few of them.
func (d Data) mostLanes() int {
	if d.Set.Packed() {
		return min(max(usualLanes, d.Global/8), stream.MaxLanes)
	}
	return usualLanes
}

// lanes returns the number of lanes for a stream that begins.
func (d Data) lanes(source view.Source, slots int) int {
	s := source.Stream()
	switch {
	case s.Lanes > 0:
		return min(s.Lanes, len(s.Files()))
	case d.Order == "sequential":
		return 1
	}
	weights := 0
	for _, other := range d.Sources() {
		weights += other.Weight
	}
	share := max(fewLanes, d.mostLanes()*mixtureLanes/usualLanes*source.Weight/weights)
	return stream.ChooseLanes(s.Files(), slots, min(d.mostLanes(), share))
}

// chooseSlots returns State.Slots. It is the largest divisor of the global batch within the limit for
// lanes, if each lane then has whole slots. One slot keeps the stored order.
func chooseSlots(d Data) int {
	slots := min(d.Global, d.mostLanes())
	if d.Order == "sequential" {
		slots = 1
	}
	for d.Global%slots != 0 {
		slots--
	}
	for _, source := range d.Sources() {
		if source.Stream() != nil && slots%d.lanes(source, d.Global) != 0 {
			return d.Global
		}
	}
	return slots
}
