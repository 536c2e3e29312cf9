package pipeline

import (
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// openData is the opened data of a pipeline, with its options. The helpers of a Pipeline share it,
// so none of them needs the Pipeline itself. It doesn't change after Open or New.
type openData struct {
	cfg          Config       // the configuration, with defaults applied
	set          *view.Set    // the dataset after all operations, such as Select and Mix
	reader       *view.Reader // copies the rows of set into batches
	isCustomData bool         // whether the pipeline was created by New, from custom Data

	transforms *semaphore.Weighted // limits how many transforms of streams run at once: see stream.Pace
}

// firstTable returns the first table, or nil if the data is the program's own.
func (d *openData) firstTable() *shards.Table {
	if tables := d.set.Tables(); len(tables) > 0 {
		return tables[0]
	}
	return nil
}

// hasBuckets reports whether the samples of the plan are buckets of rows (see Dataset.Bucket). reader.Tokens names
// what the buckets are sorted by, and is empty without them.
func (d *openData) hasBuckets() bool { return d.reader.Tokens != "" }

// hasEpoch reports whether an epoch exists. An endless stream has only epoch 0.
func (d *openData) hasEpoch(epoch int) bool {
	if d.set.Endless() {
		return epoch == 0
	}
	return epoch >= 0
}

// hasForeignTransform reports whether a stream's transform runs in another process: see Streaming.Foreign.
func (d *openData) hasForeignTransform() bool {
	return slices.ContainsFunc(d.set.Streams(), func(s *stream.Stream) bool { return s.Foreign })
}

// arrangeStreams configures each stream for a plan: its order, how many rows it buffers, and where it resumes. A stream
// is read in lanes, each of which is a sequence of files. The global batch is divided into slots that draw their
// rows from the lanes: see sampler.Endless.
func (d *openData) arrangeStreams(p *plan) {
	if p.stream == nil {
		return
	}
	workers := d.cfg.Workers
	if d.hasForeignTransform() {
		workers *= 2 // so that the other processes find their next rows ready
	}
	if d.transforms == nil {
		d.transforms = semaphore.NewWeighted(int64(workers))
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
		bufferedRows := d.laneSlack(p, component.ID, component.Weight)
		// Sections limits how many parts of a lane are produced concurrently.
		s.Arrange(order, stream.Pace{Slack: bufferedRows, Workers: d.transforms, Sections: max(2, workers)})
		s.Resume(p.stream.starts[component.ID])
	}
}

// laneSlack returns the number of rows that each lane of a stream must keep available, because they are requested out
// of order. That has two causes: several steps are read at once, and slots that share a lane drift apart.
func (d *openData) laneSlack(p *plan, sourceID, weight int) int {
	lanes := p.stream.Sources[sourceID].Lanes
	hasLargeRows := d.set.Keeps() // the columns of Packing.Keep may contain images

	batchesInFlight := d.cfg.Prefetch
	if !hasLargeRows { // small rows can afford a safety margin
		batchesInFlight += d.cfg.Prefetch/2 + 4
	}
	stepsInFlight := p.splitter.stepsOf(batchesInFlight) // in optimizer steps
	rowsInFlight := stepsInFlight * p.sampler.Global * weight / p.stream.totalWeight()

	// A lane has Slots/lanes slots. slotDrift is how many rows they are apart, with a margin of 4 rows for each slot.
	slotDrift := p.stream.slack(sourceID, p.stream.starts[sourceID])
	if hasLargeRows && len(p.stream.Components) == 1 {
		// Without a mixture, no slot gets far ahead, so save memory by removing 3 of those 4 rows.
		slotDrift -= 3 * p.stream.Slots / lanes
	}
	return rowsInFlight/lanes + slotDrift
}

// imageFileName matches the names of image files.
var imageFileName = lazy.Regexp(`(?i)\.(jpe?g|png|webp|gif|bmp|tiff?|p[bgp]m)$`)

// fileOf returns the name of the file that stores one column of a sample, for error messages.
func (d *openData) fileOf(sample int, column string) string {
	if valueFile := d.reader.ValueFile(column, sample); valueFile != "" { // the value has a file of its own
		return valueFile
	}
	rowFile := d.reader.File(sample)
	if column != "image" && imageFileName().MatchString(rowFile) {
		// The row is named after an image file, which normally stores the column "image". Do not blame it for others.
		return "the row of " + rowFile
	}
	return rowFile
}
