package pipeline

import (
	"context"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/sampler"
)

// ErrClosed is returned by iterations and reads after [Pipeline.Close]. It may be wrapped, so test for it with
// errors.Is.
var ErrClosed = engine.ErrClosed

// Pipeline reads the batches of one rank (training process). Create one with [Open], [Dataset.Open] or [New]. It
// is safe for concurrent use.
//
//lint:ignore U1000 only package handle uses the field, through its promoted method
type Pipeline struct{ pipelineHandle }

// pipelineHandle gives the embedded field an unexported name.
type pipelineHandle = handle.PipelineSlot

var _ handle.Pipeline = (*Pipeline)(nil)

// wrap returns the Pipeline for the result of opening an engine.
func wrap(opened *engine.Pipeline, err error) (*Pipeline, error) {
	if err != nil {
		return nil, err
	}
	return handle.WithEngine(new(Pipeline), opened), nil
}

func (p *Pipeline) engine() *engine.Pipeline { return handle.MustEngine[*engine.Pipeline](p) }

// Open returns a pipeline for a file, directory, glob pattern or URL: see shards.Open. The caller must close the
// pipeline. Canceling ctx stops background work, so ctx must stay valid until then.
func Open(ctx context.Context, path string, cfg Config) (*Pipeline, error) {
	return wrap(engine.Open(ctx, path, mirror.To[engine.Config](cfg)))
}

// New returns a pipeline for a custom dataset. To pad, split, mix or pack the data, use [Own] instead.
//
// New uses only the SkipBad, Skipped, Alloc and Warn fields of Config.Options. Setting an option that would change
// the rows, or Images options that change pixels, is an error. Options such as Cache have no effect.
func New(data Data, cfg Config) (*Pipeline, error) {
	return wrap(engine.New(data, mirror.To[engine.Config](cfg)))
}

// Close stops background work and closes the files. It may be called more than once, and from any goroutine.
// Current and future iterations and reads fail with [ErrClosed]. Close cancels the context passed to Data.Read
// and Config.Transform, and an iteration ends only after those calls have returned.
func (p *Pipeline) Close() error { return p.engine().Close() }

// Epoch yields the batches of one epoch, omitting the first skip batches: see [Pipeline.Epochs].
func (p *Pipeline) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return p.engine().Epoch(ctx, epoch, skip)
}

// Epochs yields the batches of epochs first to end-1. It omits the first skip batches of the first epoch. A
// batch is valid until the loop body returns. Iteration stops after an error.
func (p *Pipeline) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return p.engine().Epochs(ctx, first, skip, end)
}

// From resumes from a cursor, and yields batches until the run has completed the given total number of epochs.
// The zero Cursor starts a new run. Each iteration over the result calls [Pipeline.Resume] and then
// [Pipeline.Epochs]. If the cursor does not match the dataset, From yields only an error.
func (p *Pipeline) From(ctx context.Context, c sampler.Cursor, epochs int) iter.Seq2[*batch.Batch, error] {
	return p.engine().From(ctx, c, epochs)
}

// Cursor returns the position after a step. Save it with the model that was trained on the step.
// With a [Stream], save each rank's cursor: see [JoinCursors].
//
// After an epoch's last batch, the cursor is still in that epoch. [Pipeline.Resume] returns the next one.
func (p *Pipeline) Cursor(after batch.Step) sampler.Cursor { return p.engine().Cursor(after) }

// Resume returns the arguments for Epochs that continue a run from a cursor. The zero Cursor starts a new run.
// A cursor from the last batch of an epoch resumes at the start of the next epoch, also with Config.DropLast.
// The number of ranks and the global batch size may have changed: see sampler.Distributed.Resume. A [Stream] can
// resume with any global batch size. The cursor has a fingerprint of the files, which may have been moved or copied.
// Any other change to the dataset requires Config.AllowChanges.
//
// Call Resume before Epochs, Plan and Sampler, because it also restores settings from the cursor: the lanes
// chosen by "streaming:auto", and the history of changes to a mixture. If it fails, the pipeline is unchanged.
func (p *Pipeline) Resume(c sampler.Cursor) (epoch, skip int, err error) { return p.engine().Resume(c) }

// Read returns the batch of any step, without prefetching. The caller must release the batch. The error is a
// *batch.SampleError if a sample cannot be read, or a *shards.LostError if its file is missing or corrupt.
func (p *Pipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	return p.engine().Read(ctx, step)
}

// Seek notifies the streams that an iteration will start at the given step. It warns if reaching that step is
// slow, and lets failed stream lanes retry. Epoch and Epochs call it automatically, so call it only if you use a
// custom loader. Unlike io.Seeker, it does not set a position, because each call to Read specifies its step.
func (p *Pipeline) Seek(epoch, skip int) { p.engine().Seek(epoch, skip) }

// Replacements yields the samples that may replace a bad one in an epoch. With Options.SkipBad, the
// pipeline reads the first good one. A loop that finds bad samples by itself can do the same.
//
// The samples after the bad one are yielded first, and then those before it. Samples that are excluded by a
// selection, a weight of 0 or Config.Sampler are never yielded. The result does not depend
// on the rank or the step.
//
// After [Dataset.Bucket], rows that are too long for the bad sample's bucket are yielded last, shortest first,
// with a warning. They are a last resort for custom loops. The pipeline's own loop shrinks the bucket instead.
func (p *Pipeline) Replacements(ctx context.Context, epoch, sample int) (iter.Seq[int], error) {
	return p.engine().Replacements(ctx, epoch, sample)
}
