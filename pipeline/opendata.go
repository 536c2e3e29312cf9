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
	cfg    Config       // with its defaults
	set    *view.Set    // the top of the tree of views, whose samples the plan orders
	reader *view.Reader // copies the rows of those samples into batches
	own    bool         // whether it is the program's own Data, from New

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

// hasForeign reports whether a stream has a Streaming.Foreign transform.
func (d *openData) hasForeign() bool {
	return slices.ContainsFunc(d.set.Streams(), func(s *stream.Stream) bool { return s.Foreign })
}

// arrange gives the streams the order and the bookmarks of a plan.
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
	steps := to.splitter.stepsOf(d.cfg.Prefetch + d.cfg.Prefetch/2 + 4) // that are read at the same time

	if d.set.Keeps() { // rows may be large, so the lanes hold no more than the loader can ask for
		steps = to.splitter.stepsOf(d.cfg.Prefetch)
	}
	for s, part := range to.stream.streams() {
		lanes := to.stream.Sources[part.ID].Lanes
		seed := sampler.Rand(d.cfg.Seed, 0, part.ID).Uint64()
		rows := steps * to.sampler.Global * part.Weight / to.stream.weights()
		slack := rows/lanes + to.stream.slack(part.ID, to.stream.starts[part.ID])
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

// fileOf names the file that has one column of a sample, for errors.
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
