package pipeline

import (
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/lazy"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// openData is the opened data of a pipeline, with its options. The components of a Pipeline share it,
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
	return slices.ContainsFunc(d.set.AllStreams(), func(s *stream.Stream) bool { return s.Foreign })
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
