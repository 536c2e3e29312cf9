package engine

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file contains the Pipeline's methods for reading batches, saving a position and resuming from it. They
// rely on a plan, which lists the samples of each step. open.go creates the Pipeline.

// Pipeline implements pipeline.Pipeline.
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

// Close implements pipeline.Pipeline.Close.
func (p *Pipeline) Close() error {
	p.active.close()
	if p.cancel != nil {
		defer p.cancel()
	}
	return p.set.Close()
}

// plan returns the current sampling plan, which determines the samples in each batch.
func (p *Pipeline) plan() *samplingPlan { return p.current.Load() }

// Plan implements pipeline.Pipeline.Plan.
func (p *Pipeline) Plan() loader.Plan { return ownedPlan{p.plan(), p} }

// Steps implements pipeline.Pipeline.Steps.
func (p *Pipeline) Steps() int { return p.plan().forEpoch(int(p.epoch.Load())).steps }

// Sampler implements pipeline.Pipeline.Sampler.
func (p *Pipeline) Sampler() sampler.Distributed { return p.plan().SamplerAt(int(p.epoch.Load())) }

// Epoch implements pipeline.Pipeline.Epoch.
func (p *Pipeline) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return p.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs implements pipeline.Pipeline.Epochs.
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

// Read implements pipeline.Pipeline.Read.
func (p *Pipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, _, err := p.read(ctx, step, nil)
	return b, err
}

// read loads the batch for step, unless the pipeline is closed first. It also returns the step that was actually read.
func (p *Pipeline) read(ctx context.Context, step batch.Step, external *skipping.Sampler) (*batch.Batch, batch.Step, error) {
	ctx = p.active.begin(ctx)
	defer p.active.end(ctx)
	if context.Cause(ctx) == ErrClosed {
		return nil, step, ErrClosed
	}
	if err := p.epochLimit.enter(step.Epoch); err != nil {
		return nil, step, err
	}
	b, step, err := p.skipper.read(ctx, step, external)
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
	b, _, err := p.skipper.read(ctx, step, nil)
	return b, err
}

// Seek implements pipeline.Pipeline.Seek.
func (p *Pipeline) Seek(epoch, skip int) {
	p.epoch.Store(int64(epoch))
	_ = p.epochLimit.enter(epoch) // reading a step of the epoch returns the same error
	p.prepareStreams(p.plan(), epoch, skip)
}

// Cursor implements pipeline.Pipeline.Cursor.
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

// From implements pipeline.Pipeline.From.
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

// Resume implements pipeline.Pipeline.Resume.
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
