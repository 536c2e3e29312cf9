package engine

import (
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// openedDataset holds a pipeline's dataset and configuration. It is shared by the pipeline's components, so that they
// need no reference to the Pipeline. It is not modified after Open or New returns.
type openedDataset struct {
	cfg          Config       // the configuration, with defaults applied
	set          *view.Set    // the dataset after all operations, such as Select and Mix
	reader       *view.Reader // copies the rows of set into batches
	isCustomData bool         // whether the pipeline was created by New, from custom Data

	epochLimit *singleEpochLimit // nil unless all epochs would omit the same rows

	transformSem *semaphore.Weighted // limits the number of concurrent stream transforms
}

// firstTable returns the dataset's first file-backed table, or nil if there is none, as with a custom dataset.
func (d *openedDataset) firstTable() *storage.Table {
	if tables := d.set.Tables(); len(tables) > 0 {
		return tables[0]
	}
	return nil
}

// hasBuckets reports whether the dataset's rows are grouped into length buckets (see [Dataset.Bucket]).
func (d *openedDataset) hasBuckets() bool { return d.reader.BucketColumn != "" }

// isValidEpoch reports whether epoch is a valid epoch number. For an infinite stream, only 0 is valid.
func (d *openedDataset) isValidEpoch(epoch int) bool {
	if d.set.Endless() {
		return epoch == 0
	}
	return epoch >= 0
}

// hasForeignTransform reports whether any stream has Streaming.Foreign set, meaning that its transform runs in
// another process.
func (d *openedDataset) hasForeignTransform() bool {
	return slices.ContainsFunc(d.set.Streams(), func(s *stream.Stream) bool { return s.Foreign })
}

// imageFileName matches the names of image files.
var imageFileName = lazy.Regexp(`(?i)\.(jpe?g|png|webp|gif|bmp|tiff?|p[bgp]m)$`)

// columnFile returns the name of the file that stores the given column of a sample, for use in error messages.
func (d *openedDataset) columnFile(sample int, column string) string {
	if valueFile := d.reader.ValueFile(column, sample); valueFile != "" { // the value has a file of its own
		return valueFile
	}
	rowFile := d.reader.File(sample)
	if column != "image" && imageFileName().MatchString(rowFile) {
		// That image file normally stores only the column "image", so the error is elsewhere in the row.
		return "the row of " + rowFile
	}
	return rowFile
}
