package engine

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file contains the Pipeline's methods for reading batches, saving a position and resuming from it. They
// rely on a plan, which lists the samples of each step. open.go creates the Pipeline.

// Pipeline reads the batches of one rank (training process). Create one with [Open], [Dataset.Open] or [New]. It
// is safe for concurrent use.
type Pipeline struct {
	openedDataset                    // the dataset and the configuration
	batchColumns                     // describes the columns of the batches
	cancel        context.CancelFunc // frees the contexts of the sources; nil after New

	initialPlan *samplingPlan // the plan for a run that starts from the beginning
	current     currentPlan   // the plan in use: initialPlan, or one from Resume
	resumeMu    sync.Mutex    // held while Resume replaces current
	epoch       atomic.Int64  // the epoch that Steps and Sampler describe

	// Reading has three layers, each of which calls the next.
	loader   *loader.Loader[*batch.Batch] // reads several steps ahead, in parallel
	external externalStats                // the statistics that AddStats has added
	skipper  *skippingReader              // replaces the unreadable samples of a step
	batches  batchReader                  // copies the rows of a step into a batch

	active activeReads // lets Close cancel running reads
}

// Close stops background work and closes the files. It may be called more than once, and from any goroutine.
// Current and future iterations and reads fail with [ErrClosed]. Close cancels the context passed to Data.Read
// and Config.Transform, and an iteration ends only after those calls have returned.
func (p *Pipeline) Close() error {
	p.active.close()
	if p.cancel != nil {
		defer p.cancel()
	}
	return p.set.Close()
}

// plan returns the current sampling plan, which determines the samples in each batch.
func (p *Pipeline) plan() *samplingPlan { return p.current.Load() }

// Plan returns the samples that this rank reads in each step, without reading them. It does not describe how
// [Dataset.Pack] assigns documents to rows.
func (p *Pipeline) Plan() loader.Plan { return p.plan() }

// Steps returns the number of batches that this rank reads in an epoch. If the run has resumed in the middle of an
// epoch after files were added, the number grows when the next epoch begins.
func (p *Pipeline) Steps() int { return p.plan().forEpoch(int(p.epoch.Load())).steps }

// Sampler returns the sampler of this rank, which does not apply Config.DropLast. With Config.Accumulation, its
// steps are optimizer steps. Like [Pipeline.Steps], it describes the current epoch.
func (p *Pipeline) Sampler() sampler.Distributed { return p.plan().SamplerAt(int(p.epoch.Load())) }

// Epoch yields the batches of one epoch, omitting the first skip batches: see [Pipeline.Epochs].
func (p *Pipeline) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return p.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs yields the batches of epochs first to end-1. It omits the first skip batches of the first epoch. A
// batch is valid until the loop body returns. Iteration stops after an error.
func (p *Pipeline) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		ctx := p.active.begin(ctx)
		defer p.active.end(ctx)
		p.Seek(first, skip)
		batches := p.loader.Epochs(ctx, first, skip, end)
		if p.set.HasStreams() { // count the delivered batches, for Consumed
			batches = p.batches.counter.Load().trackDelivery(batches)
		}
		if p.plan().withAllFiles == nil { // all epochs are equally long
			batches(yield)
			return
		}
		batches(func(b *batch.Batch, err error) bool {
			if err == nil {
				p.epoch.Store(int64(b.Epoch))
			}
			return yield(b, err)
		})
	}
}

// Read returns the batch of any step, without prefetching. The caller must release the batch. The error is a
// *batch.SampleError if a sample cannot be read, or a *shards.LostError if its file is missing or corrupt.
func (p *Pipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, _, err := p.read(ctx, step)
	return b, err
}

// read loads the batch for step, unless the pipeline is closed first. It also returns the step that was actually read.
func (p *Pipeline) read(ctx context.Context, step batch.Step) (*batch.Batch, batch.Step, error) {
	ctx = p.active.begin(ctx)
	defer p.active.end(ctx)
	if context.Cause(ctx) == ErrClosed {
		return nil, step, ErrClosed
	}
	if err := p.epochLimit.enter(step.Epoch); err != nil {
		return nil, step, err
	}
	b, step, err := p.skipper.read(ctx, step)
	if err != nil && context.Cause(ctx) == ErrClosed {
		err = ErrClosed
	}
	return b, step, err
}

// fetch loads the batch for step. It is called by the loader's workers, whose ctx is already set up to be canceled
// when the pipeline is closed.
func (p *Pipeline) fetch(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	if err := p.epochLimit.enter(step.Epoch); err != nil {
		return nil, err
	}
	b, _, err := p.skipper.read(ctx, step)
	return b, err
}

// Seek notifies the streams that an iteration will start at the given step. It warns if reaching that step is
// slow, and lets failed stream lanes retry. Epoch and Epochs call it automatically, so call it only if you use a
// custom loader. Unlike io.Seeker, it does not set a position, because each call to Read specifies its step.
func (p *Pipeline) Seek(epoch, skip int) {
	p.epoch.Store(int64(epoch))
	_ = p.epochLimit.enter(epoch) // reading a step of the epoch returns the same error
	p.prepareStreams(p.plan(), epoch, skip)
}

// Cursor returns the position after a step. Save it with the model that was trained on the step.
// With a [Stream], save each rank's cursor: see [JoinCursors].
//
// After an epoch's last batch, the cursor is still in that epoch. [Pipeline.Resume] returns the next one.
func (p *Pipeline) Cursor(after batch.Step) sampler.Cursor {
	plan := p.plan()
	c := plan.CursorAt(after.Epoch, after.Index+1)
	if !plan.HasStreams() {
		return c
	}
	// Streams also save the counts for Consumed, and their file positions (bookmarks).
	counts := p.batches.counter.Load().encodeCounts(after)
	return plan.withBookmarks(c, counts)
}

// From resumes from a cursor, and yields batches until the run has completed the given total number of epochs.
// The zero Cursor starts a new run. Each iteration over the result calls [Pipeline.Resume] and then
// [Pipeline.Epochs]. If the cursor does not match the dataset, From yields only an error.
func (p *Pipeline) From(ctx context.Context, c sampler.Cursor, epochs int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		epoch, skip, err := p.Resume(c)
		if err != nil {
			yield(nil, err)
			return
		}
		p.Epochs(ctx, epoch, skip, epochs)(yield)
	}
}

// Resume returns the arguments for Epochs that continue a run from a cursor. The zero Cursor starts a new run.
// A cursor from the last batch of an epoch resumes at the start of the next epoch, also with Config.DropLast.
// The number of ranks and the global batch size may have changed: see sampler.Distributed.Resume. A [Stream] can
// resume with any global batch size. The cursor has a fingerprint of the files, which may have been moved or copied.
// Any other change to the dataset requires Config.AllowChanges.
//
// Call Resume before Epochs, Plan and Sampler, because it also restores settings from the cursor: the lanes
// chosen by "streaming:auto", and the history of changes to a mixture. If it fails, the pipeline is unchanged.
func (p *Pipeline) Resume(c sampler.Cursor) (epoch, skip int, err error) {
	p.resumeMu.Lock()
	defer p.resumeMu.Unlock()
	c.Order = p.set.TrimWholeDrawSelections(c.Order)
	next, at, err := resumer{openedDataset: &p.openedDataset, initialPlan: p.initialPlan}.resume(c)
	if err != nil {
		return 0, 0, err
	}
	if p.set.HasStreams() {
		err = p.setPlanAndCounts(next, at, c)
	} else {
		err = p.setPlan(next)
	}
	if err != nil {
		return 0, 0, err
	}
	p.epoch.Store(int64(at.Epoch))
	p.epochLimit.resume(c)
	p.recordResumedCursor(c)
	return at.Epoch, at.Step, nil
}

// setPlan installs a new sampling plan, and reconfigures the streams and shard prefetching to match. On error, the
// previous plan remains in effect.
func (p *Pipeline) setPlan(newPlan *samplingPlan) error {
	p.configureStreams(newPlan)
	previous := p.current.Swap(newPlan)
	if p.isCustomData || newPlan.steps == 0 { // there are no shards to prefetch
		return nil
	}
	if newPlan.sampler.Order.String() == previous.sampler.Order.String() { // the same shards are needed as before
		return nil
	}
	err := p.schedulePrefetch(newPlan)
	if err != nil { // the new order does not fit in the cache, for example: roll back
		p.configureStreams(previous)
		p.current.Store(previous)
		_ = p.schedulePrefetch(previous) // this plan was accepted before
	}
	return err
}

// setPlanAndCounts installs a new sampling plan, and restores the consumed row and token counts from the saved
// cursor. start is the position at which reading resumes. On error, the pipeline is unchanged.
func (p *Pipeline) setPlanAndCounts(newPlan *samplingPlan, start, saved sampler.Cursor) error {
	counts, err := p.batches.counter.Load().prepareResume(saved, newPlan, start)
	if err != nil {
		return err
	}
	previous := p.current.Load()
	if err := p.setPlan(newPlan); err != nil {
		return err
	}
	if newPlan.sampler.Order.String() != previous.sampler.Order.String() { // a new order renumbers the rows of streams
		p.skipper.failures.forgetStreamSamples()
	}
	p.batches.counter.Store(counts.commit())
	return nil
}
