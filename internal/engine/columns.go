package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file determines the columns of a pipeline's batches, and sets up decoding if some of them are images.
//
// The columns of a table are known as soon as it is open. Those of a stream depend on its transform, which must
// first be run on a few rows. Open does that, unless the transform runs in another process (Streaming.Foreign).
// The columns are then pending until the program calls Describe.

// batchColumns describes the columns of a pipeline's batches.
type batchColumns struct {
	columns    []storage.Column          // the columns before Config.Transform
	images     *imaging.BatchDecoder     // decodes image columns; nil after New, or for packed or opaque streams
	tableAlloc *view.SwitchableAllocator // allocates the batches into which the tables copy their rows

	columnsPending bool       // whether the columns are unknown until Describe succeeds
	describeMu     sync.Mutex // serializes calls to Describe

	// uncheckedCursor is the cursor from which the run has resumed. If the columns were pending then, Describe checks it.
	uncheckedCursor atomic.Pointer[sampler.Cursor]
}

// initColumns determines the columns of the pipeline's batches. If they depend on a transform that runs in another
// process, the work is deferred until Describe is called.
func (p *Pipeline) initColumns(ctx context.Context) error {
	switch {
	case !p.set.HasStreams():
		return p.initImageDecoding(ctx)
	case p.hasForeignTransform():
		p.columnsPending = true
		return nil
	}
	return p.inferStreamColumns(ctx)
}

// Describe finds the columns of a pipeline with a Streaming.Foreign transform, which it calls for a few
// rows. Call it before Read and Columns. After it has succeeded, and for other pipelines, it does
// nothing.
func (p *Pipeline) Describe(ctx context.Context) error {
	p.describeMu.Lock()
	defer p.describeMu.Unlock()
	if !p.columnsPending {
		return nil
	}
	if err := p.inferStreamColumns(ctx); err != nil {
		return err
	}
	if err := p.checkResumedCursor(); err != nil {
		return err
	}
	p.columnsPending = false
	return nil
}

// recordResumedCursor saves c for checkResumedCursor. A cursor for the same step does not replace an earlier one, since
// Python restores its bookmarks with a cursor that no longer shows which release has saved them.
func (p *Pipeline) recordResumedCursor(c sampler.Cursor) {
	earlier := p.uncheckedCursor.Load()
	if earlier == nil || earlier.Epoch != c.Epoch || earlier.Step != c.Step {
		p.uncheckedCursor.Store(&c)
	}
}

// checkResumedCursor returns an error if the first results of a foreign transform show that the run has resumed from a
// cursor whose rows have been corrected since. Resume could not tell, because the transform had not run yet.
func (p *Pipeline) checkResumedCursor() error {
	c := p.uncheckedCursor.Load()
	if c == nil || *c == (sampler.Cursor{}) {
		return nil
	}
	correction := fingerprint.OutdatedBy(c.Order, p.set.Corrections())
	switch {
	case correction == "":
	case p.cfg.AllowChanges:
		p.cfg.warnResume(correction + "; the run continues on the corrected dataset")
	default:
		return fault.Optionf("pipeline: %s; to continue on the corrected dataset, set Config.AllowChanges", correction)
	}
	return nil
}

// inferStreamColumns determines the batch columns of a streaming dataset by running each stream's transform on a few
// rows.
func (p *Pipeline) inferStreamColumns(ctx context.Context) error {
	if err := p.reader.InferColumns(ctx); err != nil {
		return err
	}
	// Opaque rows are bytes that only the process of a foreign transform understands.
	rowsAreOpaque := p.reader.Columns == nil
	if p.set.Packed() || rowsAreOpaque { // there are no images to decode
		p.columns = p.reader.Columns
		p.batches.kinds = columnKinds(p.columns)
		return nil
	}
	return p.initImageDecoding(ctx)
}

// initImageDecoding enables image decoding if any of the dataset's columns contain encoded images. In either case, it
// sets p.columns to the resulting output columns.
func (p *Pipeline) initImageDecoding(ctx context.Context) error {
	cfg := p.cfg.imagingConfig()
	cfg.HasOneChannel = func(column string) (bool, error) { return p.hasOneChannel(ctx, column) }
	images, err := imaging.NewBatchDecoder(cfg, p.reader.Columns)
	if err != nil {
		return err
	}
	p.images = images
	if !p.columnsPending { // Describe runs after Open has returned, when the set must not change
		p.set.SetImageCorrections(images.Corrections)
	}
	p.columns = images.Columns
	p.batches.kinds = columnKinds(p.reader.Columns)
	p.batches.traits = p.reader.BatchTraits()
	if images.HasImageColumns() {
		// Config.Alloc may provide pinned or shared memory. Use that only for the pixels, not for the encoded files.
		p.tableAlloc.Allocator = batch.Heap
		p.batches.addImageDecoder(images)
	}
	return nil
}

// imagingConfig returns the options that affect the decoding of images.
func (c *Config) imagingConfig() imaging.Config {
	return imaging.Config{
		Images:  c.Images,
		Seed:    c.Seed,
		Whole:   c.Whole,
		Pad:     c.Pad,
		Workers: c.Workers,
		Alloc:   c.Alloc,
		Warn:    c.Warn,
	}
}

// columnKinds returns a map from each column's name to its kind, such as "image".
func columnKinds(columns []storage.Column) map[string]string {
	kinds := map[string]string{}
	for _, c := range columns {
		kinds[c.Name] = c.Kind
	}
	return kinds
}
