package streamstate

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/bookmark"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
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
	if d.Set.Keeps() { // each lane may hold hundreds of megabytes
		return min(max(fewLanes, d.Global/8), bookmark.MaxLanes)
	}
	if d.Set.Packed() {
		return min(max(usualLanes, d.Global/8), bookmark.MaxLanes)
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

// keepLanes gives a saved stream the lanes that its options ask for, or warns that it keeps its own.
func (n *Next) keepLanes(d Data, component Component) {
	saved, asked := &n.Sources[component.ID], component.Stream().Lanes
	lanes := min(asked, len(component.Files))
	if lanes == 0 || lanes == saved.Lanes {
		return
	}
	if cure := d.KeepsLanes(component.ID); cure != "" {
		n.Warnings = append(n.Warnings, fmt.Sprintf("%s continues to use the %d stream lanes from the saved state "+
			"instead of the requested %d; to change the number of lanes, %s", component.Label(), saved.Lanes, asked, cure))
		return
	}
	saved.EarlierLanes, saved.Lanes = saved.AllLanes(), lanes
	n.restarts = append(n.restarts, component.ID)
}

// renumber sets Split and Restarts of the next stage. known is the number of sources that the saved run has.
//
// A rank reads all lanes of its slots, so more lanes help only if there are slots for them. The slots are
// therefore split until the new lanes divide them, or else until each row of the global batch has one.
func (n *Next) renumber(d Data, next *sampler.EndlessStage, known int) {
	suits := func(slots int) bool {
		isUneven := func(id int) bool { return slots%n.Sources[id].Lanes != 0 }
		return !slices.ContainsFunc(n.restarts, isUneven) && (d.Global%slots == 0 || d.Global%n.Slots != 0)
	}
	parts := 1
	for parts < d.Global/n.Slots && !suits(n.Slots*parts) {
		parts++
	}
	if parts > 1 {
		next.Split = parts
	}
	next.Restarts = n.restarts
	for id := known; id < len(n.Sources) && n.Slots*parts > n.firstSlots(); id++ {
		if n.Sources[id].Lanes > 0 { // a new stream gets the present slots
			next.Restarts = append(next.Restarts, id)
		}
	}
	slices.Sort(next.Restarts)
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
