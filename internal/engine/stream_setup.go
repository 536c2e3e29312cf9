package engine

import (
	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file configures the streams of a pipeline for its plan.
//
// A stream is read in lanes, which are parallel sequences of files. The global batch is divided into slots, which
// draw their rows from the lanes: see endless.Order. With 8 slots and 2 lanes, 4 slots share each lane. In a
// mixture, these slots use the stream at different times, so some get ahead of the others.

// configureStreams sets each stream's read order, buffer size and resume position according to p.
func (d *openedDataset) configureStreams(p *samplingPlan) {
	if p.stream == nil {
		return
	}
	workers := d.cfg.Workers
	if d.hasForeignTransform() {
		workers *= 2 // the transform runs in other processes, so keep a second call queued for each
	}
	if d.transformSem == nil { // limits the concurrent transform calls of all streams
		d.transformSem = semaphore.NewWeighted(int64(workers))
	}
	for s, component := range p.stream.streams() { // a component is the stream's entry in the mixture
		source := p.stream.Sources[component.ID]
		order := stream.Order{
			Seed:         sampler.Rand(d.cfg.Seed, 0, component.ID).Uint64(),
			Lanes:        source.Lanes,
			EarlierLanes: source.EarlierLanes,
			FullRows:     source.FullRows,
			Sequential:   d.cfg.Order == "sequential",
			Files:        component.Files,
			Folder:       component.Folder,
		}
		bufferedRows := d.rowsToBuffer(p, component.ID, component.Weight)
		// Sections limits how many parts of a lane are produced concurrently.
		s.ConfigureLanes(order, stream.Buffering{RetainedRows: bufferedRows, Workers: d.transformSem, MaxChunksInFlight: max(2, workers)})
		s.Resume(p.stream.starts[component.ID])
	}
}

// marginPerSlot is the number of rows that a lane buffers for each of its slots, in case they drift further apart.
const marginPerSlot = 4

// reorderDistance estimates how far out of order, in rows, requests to one of a stream's parallel readers can be. The
// estimate is the largest gap in the resume state between the first unconsumed row and the furthest row reached, plus
// a safety margin. Changing the global batch size can widen that gap.
func (s *streamPlan) reorderDistance(sourceID int, start bookmark.ResumeState) int {
	distance := 0
	for lane := range start.Passed {
		// If rows 0 to 5 and 7 of the lane were used, the slowest slot is at row 6 (Passed), and the
		// fastest at row 8 (Reached).
		slowest, fastest := start.Passed[lane], start.Reached[lane]
		distance = max(distance, fastest-slowest)
	}
	const spareRows = 2 // a fixed extra, which also covers the rounding of the division
	margin := marginPerSlot*s.Slots/s.Sources[sourceID].Lanes + spareRows
	return distance + margin
}

// rowsToBuffer returns the number of rows that each lane (parallel reader) of a stream must buffer to serve
// out-of-order requests. These occur because several batches load at once, and because different parts of the global
// batch consume the stream at different rates. weight is the stream's mixture weight.
func (d *openedDataset) rowsToBuffer(p *samplingPlan, sourceID, weight int) int {
	lanes := p.stream.Sources[sourceID].Lanes
	hasLargeRows := d.set.HasKeptColumns() // the columns of Packing.Keep may contain images

	batchesInFlight := d.cfg.Prefetch
	if !hasLargeRows { // small rows can afford a safety margin
		batchesInFlight += d.cfg.Prefetch/2 + 4
	}
	stepsInFlight := p.splitter.maxStepsSpanned(batchesInFlight) // in optimizer steps
	rowsInFlight := stepsInFlight * p.sampler.Global * weight / p.stream.totalWeight()

	slotDrift := p.stream.reorderDistance(sourceID, p.stream.starts[sourceID])
	if hasLargeRows && len(p.stream.Components) == 1 {
		// slotDrift includes marginPerSlot rows for each slot. Without a mixture, no slot gets far ahead, so save
		// memory by keeping only 1 of those rows.
		unneededMargin := (marginPerSlot - 1) * p.stream.Slots / lanes
		slotDrift -= unneededMargin
	}
	return rowsInFlight/lanes + slotDrift
}
