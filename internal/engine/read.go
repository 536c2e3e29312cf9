package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/imaging"
	"github.com/shardfeed/shardfeed/internal/rows/partial"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/sampler"
)

// batchReader builds the batch of a step in three stages:
//
//  1. resolve expands any buckets of the step (see Dataset.Bucket) into their rows.
//  2. gather copies those rows from the tables into a batch.
//  3. The processors modify the batch: they decode images, call Config.Transform, and pad its new columns.
//
// It returns an error for an unreadable sample, which its caller may replace. It is safe for concurrent use.
type batchReader struct {
	*openedDataset
	plan       *currentPlan
	processors []processor                        // applied in order; may be empty
	counter    atomic.Pointer[consumptionCounter] // counts rows and tokens for Consumed; nil without streams
	times      stageTimes                         // for Pipeline.Stats
	kinds      map[string]string                  // the kind of each column before the processors run, such as "image"
	traits     traits.Traits                      // metadata from the files, such as time units, to attach to each batch
}

// resolve returns step with each bucket (a group of similar-length rows) expanded into its rows.
//
// It also counts the rows for [Consumed], because no later stage runs when Python's workers do the reading. Packed
// sequences are counted in awaitStreams instead, once their token counts are known.
func (r *batchReader) resolve(ctx context.Context, step batch.Step) (batch.Step, error) {
	if !r.set.Packed() {
		if err := r.recordCounts(ctx, step); err != nil {
			return step, err
		}
	}
	return r.reader.Resolve(ctx, step)
}

// recordCounts records the row and token counts of step, which [Consumed] reports. It does nothing unless the dataset
// contains a Stream.
func (r *batchReader) recordCounts(ctx context.Context, step batch.Step) error {
	if counter := r.counter.Load(); counter != nil {
		return counter.recordIfPlanned(ctx, step)
	}
	return nil
}

// read loads the rows of step into a batch, and then applies any image decoding, user transform and padding. Length
// buckets in step must already have been expanded by r.resolve.
func (r *batchReader) read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := r.gather(ctx, step)
	for _, next := range r.processors {
		if err != nil { // from gather, or from the previous processor
			return nil, err
		}
		b, err = next.run(ctx, b)
	}
	return b, err
}

// gather copies the rows of step from the dataset into a new batch, and attaches metadata such as each row's source.
func (r *batchReader) gather(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if err := r.awaitStreams(ctx, step); err != nil {
		return nil, err
	}
	clock := &r.times.gather
	if r.isCustomData { // the time is spent in Data.Read, which counts as user code
		clock = &r.times.transform
	}
	defer clock.Start().Stop()
	sources, err := r.reader.Sources(ctx, step.Samples)
	if err != nil {
		return nil, err
	}
	b, err := r.reader.Read(ctx, step)
	if err != nil {
		// If a sample in an archive is missing a file or field, add the name of the archive.
		if bad, ok := errors.AsType[*batch.SampleError](err); ok && errors.Is(bad, fault.ErrIncomplete) {
			bad.Err = fmt.Errorf("%s: %w", r.reader.File(bad.Sample), bad.Err)
		}
		return b, err
	}
	if b.Kinds == nil { // the batch does not describe its own columns yet
		b.Kinds = r.kinds
		b.Traits = r.traits
	}
	if sources != nil {
		b.Sources = sources
	}
	if r.cfg.Origins {
		if err := r.setOrigins(ctx, b, step.Samples); err != nil {
			b.Release()
			return nil, err
		}
	}
	return b, nil
}

// awaitStreams blocks until the dataset's streams, if any, have produced the rows for step. With sequence packing, it
// also records the step's row and token counts.
func (r *batchReader) awaitStreams(ctx context.Context, step batch.Step) error {
	if r.set.Endless() && step.Epoch != 0 {
		return fault.Optionf("pipeline: cannot read epoch %d of an endless stream, which has only epoch 0; "+
			"set Streaming.Length to divide the stream into epochs", step.Epoch)
	}
	if r.set.Packed() {
		if err := r.recordCounts(ctx, step); err != nil {
			return err
		}
	}
	return r.reader.Await(ctx, step.Samples)
}

// setOrigins sets b.Origins to the file and row number that each row came from, unless a custom dataset has already
// set it. requested lists the sample indices that were passed to the dataset's Read method.
func (r *batchReader) setOrigins(ctx context.Context, b *batch.Batch, requested []int) error {
	if b.Origins != nil {
		return nil
	}
	origins, err := r.reader.Origins(ctx, requested)
	if err != nil {
		return err
	}
	if slices.Equal(b.Samples, requested) {
		b.Origins = origins
	} else { // Data.Read has dropped or moved rows, so match the origins to them by sample number
		inheritMetadata(b, rowMetadata{Origins: origins}, requested)
	}
	return nil
}

// processor is a post-processing stage for batches, such as image decoding or a user transform.
type processor struct {
	apply func(context.Context, *batch.Batch) (*batch.Batch, error) // returns its input or a new batch
	timer *timing.Clock                                             // accumulates the time spent in apply
}

// run applies the processor, and releases the input batch unless the processor returns that same batch.
func (p processor) run(ctx context.Context, in *batch.Batch) (out *batch.Batch, err error) {
	defer p.timer.Start().Stop()
	defer func() { // also after a panic
		if out != in {
			in.Release()
		}
	}()
	return p.apply(ctx, in)
}

// addTransform adds a processing stage that calls Config.Transform and, if necessary, another that pads the columns
// that the transform creates.
func (r *batchReader) addTransform() error {
	r.processors = append(r.processors, processor{r.cfg.applyTransform, &r.times.transform})
	padder, err := r.reader.NewTransformPadder()
	if padder == nil {
		return err
	}
	pad := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		padded, err := padder.Pad(b)
		if err != nil {
			return nil, err
		}
		return padded.Move(r.cfg.Alloc)
	}
	r.processors = append(r.processors, processor{pad, &r.times.gather})
	return nil
}

// addImageDecoder adds a processing stage that decodes the images in each batch.
func (r *batchReader) addImageDecoder(decoder *imaging.BatchDecoder) {
	kinds := columnKinds(decoder.Columns)
	decode := func(ctx context.Context, files *batch.Batch) (*batch.Batch, error) {
		b, failedColumn, err := decoder.Decode(ctx, files, r.augmentationSeed(files.Step))
		if err == nil {
			b.Kinds = kinds
			b.Traits = files.Traits
		}
		nameFile := func(err error) error {
			if bad, ok := errors.AsType[*batch.SampleError](err); ok {
				bad.Err = fmt.Errorf("%s: column %q: %w", r.columnFile(bad.Sample, failedColumn), failedColumn, bad.Err)
			}
			return err
		}
		return b, partial.Map[batch.SampleError](err, files.Samples, files.Samples, nameFile)
	}
	r.processors = append(r.processors, processor{decode, &r.times.images})
}

// augmentationSeed returns a value that helps seed the random crops and flips for step. It is normally the epoch
// number. If samples can repeat within an epoch, it is a pseudorandom number for each optimizer step, so that the
// repeats get different crops.
func (r *batchReader) augmentationSeed(step batch.Step) int {
	if mayRepeatSamples := r.reader.MayRepeatSamples(); !mayRepeatSamples {
		return step.Epoch
	}
	optimizerStep := r.plan.Load().splitter.optimizerStep(step.Index)
	return int(sampler.Rand(r.cfg.Seed, step.Epoch, optimizerStep).Int32())
}
