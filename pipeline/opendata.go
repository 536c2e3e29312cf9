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
	cfg    Config       // the configuration, with defaults applied
	set    *view.Set    // the dataset after all operations, such as Select and Mix
	reader *view.Reader // copies the rows of set into batches
	own    bool         // whether the pipeline was created by New, from custom Data

	transforms *semaphore.Weighted // limits how many transforms of streams run at once: see stream.Pace
}

// firstTable returns the first table, or nil if the data is the program's own.
func (d *openData) firstTable() *shards.Table {
	if tables := d.set.Tables(); len(tables) > 0 {
		return tables[0]
	}
	return nil
}

// hasBuckets reports whether the samples of the plan are buckets of rows.
func (d *openData) hasBuckets() bool { return d.reader.Tokens != "" }

// hasForeign reports whether a stream's transform runs in another process: see Streaming.Foreign.
func (d *openData) hasForeign() bool {
	return slices.ContainsFunc(d.set.Streams(), func(s *stream.Stream) bool { return s.Foreign })
}

// arrange configures each stream for a plan: its order, how many rows it buffers, and where it resumes. A stream
// is read in lanes, each of which is a sequence of files. The global batch is divided into slots that draw their
// rows from the lanes: see sampler.Endless.
func (d *openData) arrange(to *plan) {
	if to.stream == nil {
		return
	}
	workers := d.cfg.Workers
	if d.hasForeign() {
		workers *= 2 // so that the other processes find their next rows ready
	}
	if d.transforms == nil {
		d.transforms = semaphore.NewWeighted(int64(workers))
	}
	stepsInFlight := to.splitter.stepsOf(d.cfg.Prefetch + d.cfg.Prefetch/2 + 4)
	if d.set.Keeps() { // with Packing.Keep, rows may be large, so buffer no more than the loader can request
		stepsInFlight = to.splitter.stepsOf(d.cfg.Prefetch)
	}
	for s, part := range to.stream.streams() {
		lanes := to.stream.Sources[part.ID].Lanes
		seed := sampler.Rand(d.cfg.Seed, 0, part.ID).Uint64()
		rowsInFlight := stepsInFlight * to.sampler.Global * part.Weight / to.stream.weights()
		// slack is the number of rows that a lane must keep available, because they are requested out of order.
		slack := rowsInFlight/lanes + to.stream.slack(part.ID, to.stream.starts[part.ID])
		if d.set.Keeps() && len(to.stream.Components) == 1 { // without a mixture, no slot gets far ahead
			slack -= 3 * to.stream.Slots / lanes
		}
		order := stream.Order{Seed: seed, Lanes: lanes, Sequential: d.cfg.Order == "sequential", Files: part.Files, Folder: part.Folder}
		order.EarlierLanes = to.stream.Sources[part.ID].EarlierLanes
		order.FullRows = to.stream.Sources[part.ID].FullRows
		s.Arrange(order, stream.Pace{Slack: slack, Workers: d.transforms, Sections: max(2, workers)})
		s.Resume(to.stream.starts[part.ID])
	}
}

// imageFileName matches the names of image files.
var imageFileName = lazy.Regexp(`(?i)\.(jpe?g|png|webp|gif|bmp|tiff?|p[bgp]m)$`)

// fileOf returns the name of the file that stores one column of a sample, for error messages.
func (d *openData) fileOf(sample int, column string) string {
	name := d.reader.ValueFile(column, sample)
	if name != "" {
		return name
	}
	name = d.reader.File(sample)
	if column != "image" && imageFileName().MatchString(name) { // it may be the file of another column
		return "the row of " + name
	}
	return name
}
