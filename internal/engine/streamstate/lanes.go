package streamstate

import (
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// This file chooses the numbers of lanes and slots. A lane is one of the independent sequences of rows that a
// stream is divided into. A slot is a fixed part of the global batch, which takes its rows from the lanes.

// More lanes shuffle better, and let more ranks read their own files. But each lane keeps a file open and a few
// shuffle windows (groups of rows that are shuffled together) in memory, and the first batch waits for one window
// from each lane. The limits must not depend on the number of ranks, because the lanes determine the row order.
const (
	defaultLaneLimit = 64 // the usual limit for one stream
	minLaneLimit     = 8  // no limit is lower than this

	mixtureFactor = 4 // a mixture's limit is this multiple of the limit for one stream
)

// laneLimit returns the maximum number of lanes (parallel readers) to choose for one stream, normally defaultLaneLimit.
//
// With sequence packing, each rank takes only a few rows per step, so a large global batch implies many ranks. The
// limit then scales as one lane per 8 rows of the global batch.
func (cfg RunConfig) laneLimit() int {
	if cfg.Set.HasKeptColumns() { // packed rows keep columns such as images, so each lane may buffer hundreds of megabytes
		return min(max(minLaneLimit, cfg.Global/8), bookmark.MaxLanes)
	}
	if cfg.Set.Packed() {
		return min(max(defaultLaneLimit, cfg.Global/8), bookmark.MaxLanes)
	}
	return defaultLaneLimit
}

// chooseLanes returns the number of lanes (parallel readers) for source, a stream being added to the run. slots is the
// number of parts into which the global batch is divided.
func (cfg RunConfig) chooseLanes(source view.Source, slots int) int {
	s := source.Stream()
	switch {
	case s.Lanes > 0: // the user has specified the number
		return min(s.Lanes, len(s.Files()))
	case cfg.Order == "sequential":
		return 1
	}
	totalWeight := 0
	for _, other := range cfg.Sources() {
		totalWeight += other.Weight
	}
	mixtureLimit := mixtureFactor * cfg.laneLimit()
	// The streams share that limit by weight. If it is 4*64, an eighth of the weight gets at most 32 lanes.
	share := max(minLaneLimit, mixtureLimit*source.Weight/totalWeight)
	return stream.ChooseLanes(s.Files(), slots, min(cfg.laneLimit(), share))
}

// chooseSlots returns the number of slots (equal parts) into which a new run divides its global batch. This is normally
// the largest divisor of the batch size up to laneLimit, such as 48 for a batch of 96, or 1 if the order is
// "sequential".
//
// If that number is not a multiple of each stream's preferred number of parallel readers, it returns the batch size
// instead, giving one slot per row.
func chooseSlots(cfg RunConfig) int {
	slots := min(cfg.Global, cfg.laneLimit())
	if cfg.Order == "sequential" {
		slots = 1
	}
	for cfg.Global%slots != 0 {
		slots--
	}
	oneSlotPerRow := cfg.Global
	for _, source := range cfg.Sources() {
		if source.Stream() == nil {
			continue
		}
		preferredLanes := cfg.chooseLanes(source, oneSlotPerRow)
		if slots%preferredLanes != 0 {
			return oneSlotPerRow
		}
	}
	return slots
}
