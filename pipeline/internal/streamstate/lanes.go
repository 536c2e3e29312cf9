package streamstate

import (
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// Each lane keeps a file open and a few windows in memory, and the first batch waits for a window
// of each. More lanes shuffle better, and let more ranks read their own files. The choice must not
// depend on the number of ranks, or the rows would.
const (
	usualLanes   = 64  // the limit for one stream: see mostLanes
	mixtureLanes = 256 // the streams of a mixture share this limit by their weights
	fewLanes     = 8   // the limit for a stream with a small weight
)

// mostLanes returns the limit for the lanes of one stream. A rank has few packed rows in a batch,
// so a large global batch of them means many ranks, and these need more lanes.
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

// chooseSlots returns State.Slots: the largest divisor of the global batch up to mostLanes, or 1
// for the order "sequential". If the lanes of some stream don't divide that number, each row of the
// global batch is a slot instead.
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
