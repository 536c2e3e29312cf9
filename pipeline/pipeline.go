package pipeline

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/imaging"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// Pipeline reads the batches of one rank (training process). Create one with [Open], [Dataset.Open] or [New]. It
// is safe for concurrent use.
type Pipeline struct {
	// These fields are set by Open or New.
	openData
	columns []shards.Column       // the columns of the batches before Config.Transform
	images  *imaging.BatchDecoder // nil after New, and if only a stream's transform sees images
	cancel  context.CancelFunc    // frees the contexts of the sources; nil after New

	// The plan says which samples each step has.
	fresh    *plan       // the plan for a run that starts from the beginning
	current  currentPlan // the plan in use: fresh, or one from Resume
	resuming sync.Mutex  // held while Resume replaces current

	// The loader's workers call skipper, which replaces bad samples and uses batches to read the rows.
	loader  *loader.Loader[*batch.Batch]
	skipper *skipper
	batches batchReader
	active  activeReads // lets Close cancel running reads

	// undescribed serves two purposes. As a flag, it is non-nil while the columns of streams are still unknown.
	// Its value is the tables' allocator, saved for describeStreams to pass to addImages once they are known.
	undescribed *switchableAllocator
	describing  sync.Mutex // held while Describe calls describeStreams
}

// Opening.

// Open returns a pipeline for a file, directory, glob pattern or URL: see shards.Open. The caller must close the
// pipeline. Canceling ctx stops background work, so ctx must stay valid until then.
func Open(ctx context.Context, path string, cfg Config) (*Pipeline, error) {
	return Files(path, shards.Options{}).Open(ctx, cfg)
}

// Open returns a pipeline for the dataset, as the function [Open] does.
func (d Dataset) Open(ctx context.Context, cfg Config) (*Pipeline, error) {
	p, err := newPipeline(cfg)
	if err != nil {
		return nil, err
	}
	if ctx, err = inflight.With(ctx); err != nil { // all sources share one limit on downloads in flight
		return nil, err
	}
	ctx = cores.With(ctx, cores.OfRank(cfg.localRanks())) // decode with only this rank's share of the cores
	ctx, p.cancel = context.WithCancel(ctx)
	tableAlloc := &switchableAllocator{p.cfg.Alloc}
	opts := p.cfg.Options
	opts.Context = timing.With(ctx, &p.batches.times.below) // the tables report their times for Stats
	opts.Alloc = tableAlloc
	restricted := d.then(view.Direct, p.cfg.restrict) // d with Config.Select as its last operation
	p.set, err = restricted.open(opts, view.Direct)
	if err != nil {
		p.cancel()
		return nil, err
	}
	if err := p.prepareReading(ctx, tableAlloc); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// prepareReading completes Open once the dataset is open. It determines the columns, plans the steps, and tells the
// tables which shards to prefetch.
func (p *Pipeline) prepareReading(ctx context.Context, tableAlloc *switchableAllocator) (err error) {
	if p.reader, err = view.NewReader(p.set, tableAlloc); err != nil {
		return err
	}
	if err := p.describe(ctx, tableAlloc); err != nil {
		return err
	}
	if err := p.assemble(); err != nil {
		return err
	}
	if p.Steps() > 0 {
		return p.follow(p.fresh)
	}
	return nil
}

// New returns a pipeline for a custom dataset. To pad, split, mix or pack the data, use [Own] instead.
//
// New uses only the SkipBad, Skipped and Alloc fields of Config.Options. Setting FillText or Images is an error.
func New(data Data, cfg Config) (*Pipeline, error) {
	p, err := newPipeline(cfg)
	if err != nil {
		return nil, err
	}
	if len(cfg.FillText) > 0 || cfg.Images.options().ChangesPixels() {
		return nil, fault.Optionf("pipeline: Config.FillText and Config.Images are not supported by New; " +
			"omit them, or use Open to read files")
	}
	p.isCustomData = true
	if p.set, err = cfg.restrict(view.Own(ownData{data, p.cfg})); err != nil {
		return nil, err
	}
	if p.reader, err = view.NewReader(p.set, nil); err == nil {
		err = p.assemble()
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

// newPipeline checks the options, and returns a pipeline without data.
func newPipeline(cfg Config) (*Pipeline, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	if err := checkPlanOptions(cfg); err != nil {
		return nil, err
	}
	p := &Pipeline{openData: openData{cfg: cfg}}
	p.batches.openData = &p.openData
	p.batches.plan = &p.current
	return p, nil
}

// restrict applies Config.Select. It also prepares the dataset for a Config.Sampler, for which a sample number must
// mean the same row in each epoch: Weighted and Mix, which normally draw new rows per epoch, then draw only once.
func (c Config) restrict(s *view.Set) (*view.Set, error) {
	if c.Select != nil || c.Sampler != nil {
		const advice = "omit the option, and drop or repeat rows in the stream's transform"
		if err := s.RefuseStreams("Config.Sampler or Config.Select", advice); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(c.Select, func(row int) bool { return row < 0 || row >= s.Len() }); i >= 0 {
		return nil, fault.Optionf("pipeline: Config.Select index %d is out of range: the dataset has %d rows", c.Select[i], s.Len())
	}
	if c.Select != nil {
		return s.Pick(c.Select), nil
	}
	if c.Sampler != nil {
		return s.Fixed(), nil
	}
	return s, nil
}

// switchableAllocator lets the tables' allocator be replaced until the first batch is read. Tables require an
// allocator when they are opened, but the right one depends on whether they turn out to contain images: see
// addImages.
type switchableAllocator struct{ batch.Allocator }

// Unlimited asks the current allocator: see batch.Batch.Unlimited.
func (s *switchableAllocator) Unlimited(batch.Allocator) bool {
	a, ok := s.Allocator.(interface{ Unlimited(batch.Allocator) bool })
	return ok && a.Unlimited(s.Allocator)
}

// describe determines the columns of the batches. Without streams, they are known immediately. With streams,
// describeStreams must run the transforms to find them. That happens now, unless a transform runs in another
// process (Streaming.Foreign), in which case it waits for a call to the exported method Describe.
func (p *Pipeline) describe(ctx context.Context, tableAlloc *switchableAllocator) error {
	if !p.set.HasStreams() {
		return p.addImages(tableAlloc)
	}
	p.undescribed = tableAlloc // mark the columns as unknown, and save the allocator for describeStreams
	if p.hasForeignTransform() {
		return nil
	}
	return p.describeStreams(ctx)
}

// describeStreams finds the columns of data with streams. It calls their transforms for a few rows.
func (p *Pipeline) describeStreams(ctx context.Context) error {
	if err := p.reader.Describe(ctx); err != nil {
		return err
	}
	// Decode no images if the rows are packed, or are opaque bytes from another process (and so have no columns).
	if p.set.Packed() || p.reader.Columns == nil {
		p.columns = p.reader.Columns
		p.batches.kinds = kindsOf(p.columns)
	} else if err := p.addImages(p.undescribed); err != nil { // pass the allocator that describe saved
		return err
	}
	p.undescribed = nil // mark the columns as known
	return nil
}

// addImages sets the columns of the batches, and adds the processor that decodes images if they have any.
func (p *Pipeline) addImages(tableAlloc *switchableAllocator) error {
	c := &p.cfg
	cfg := imaging.Config{Images: c.Images.options(), Seed: c.Seed, Whole: c.Whole, Pad: c.Pad, Workers: c.Workers, Alloc: c.Alloc, Warn: c.Warn}
	images, err := imaging.NewBatchDecoder(cfg, p.reader.Columns)
	if err != nil {
		return err
	}
	p.images = images
	p.columns = images.Columns
	p.batches.kinds = kindsOf(p.reader.Columns)
	p.batches.traits = p.reader.BatchTraits()
	if images.Decodes() {
		tableAlloc.Allocator = batch.Heap // only the pixels go to the program's memory, which may be pinned or shared
		p.batches.addImageDecoder(images)
	}
	return nil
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

// Planning.

// assemble creates the plan for a new run, and the loader that reads its steps.
func (p *Pipeline) assemble() (err error) {
	if p.cfg.Accumulation > 1 && p.hasBuckets() {
		return fault.Optionf("pipeline: Config.Accumulation cannot be combined with bucketing; " +
			"omit the option and accumulate gradients in the training loop, or use packing instead")
	}
	if err := p.checkDropBad(); err != nil {
		return err
	}
	if p.fresh, err = newPlan(p.cfg, p.set); err != nil {
		return err
	}
	p.current.Store(p.fresh)
	p.warnOfLanes(p.fresh)
	if p.cfg.Transform != nil {
		p.batches.processors = append(p.batches.processors, processor{p.cfg.transform, &p.batches.times.transform})
	}
	// The prefetch depth is the number of batches to read ahead. The loader accepts either a fixed depth
	// (loaderConfig.Prefetch) or an initial depth that may grow (loaderConfig.MinPrefetch). There are three cases:
	//   - The user chose a depth: it is fixed.
	//   - The default depth, without streams: it may grow.
	//   - The default depth, with streams: it is fixed.
	// In each case, p.cfg.Prefetch records the initial depth for the rest of the pipeline.
	loaderConfig := loader.Config{Workers: p.cfg.Workers, AutoWorkers: p.cfg.AutoWorkers, Prefetch: p.cfg.Prefetch, PrefetchBytes: p.cfg.PrefetchBytes}
	if p.cfg.Prefetch == 0 { // the user has not chosen a depth
		p.cfg.Prefetch = p.defaultPrefetch()
		loaderConfig.MinPrefetch = p.cfg.Prefetch
	}
	if p.set.HasStreams() { // streams size their buffers by the depth, so it must stay fixed
		loaderConfig.Prefetch = p.cfg.Prefetch
	}
	p.arrangeStreams(p.fresh)
	if p.fresh.stream != nil {
		p.batches.counter.Store(newCounter(&p.openData, p.fresh))
	}
	p.skipper = newSkipper(&p.batches)
	p.loader = loader.New(&p.current, p.fetch, loaderConfig)
	return nil
}

func (p *Pipeline) plan() *plan { return p.current.Load() }

// Plan returns the samples that this rank reads in each step, without reading them. It does not describe how
// [Dataset.Pack] assigns documents to rows.
func (p *Pipeline) Plan() loader.Plan { return p.plan() }

// Steps returns the number of batches that this rank reads in an epoch.
func (p *Pipeline) Steps() int { return p.plan().steps }

// Sampler returns the sampler of this rank, which does not apply Config.DropLast. With Config.Accumulation, its
// steps are optimizer steps.
func (p *Pipeline) Sampler() sampler.Distributed { return p.plan().sampler }

// LoaderConfig returns the Config of the pipeline's loader. Pass it to loader.New, with [Pipeline.Plan] and
// [Pipeline.Read], to create a custom loader that shares the pipeline's tuning of workers and prefetching.
func (p *Pipeline) LoaderConfig() loader.Config { return p.loader.Config() }

// Prefetch returns the initial values of Config.Workers and Config.Prefetch, with defaults applied. It does not
// fetch anything. A loader with this Config keeps both values fixed.
func (p *Pipeline) Prefetch() loader.Config {
	return loader.Config{Workers: p.cfg.Workers, Prefetch: p.cfg.Prefetch}
}

// defaultPrefetch returns the number of batches to read ahead if Config.Prefetch is 0.
func (p *Pipeline) defaultPrefetch() int {
	if p.set.Keeps() { // with Packing.Keep, a batch may be hundreds of megabytes, but is cheap to build
		return 4
	}
	batchesIn := func(bytes int) int { return bytes / p.rowBytes() / p.plan().batches.Size }
	// With many small batches ahead, the loop and the workers seldom wait for each other.
	targetBytes := 8 << 20
	if p.set.Packed() { // its batches are large, but quickly made
		targetBytes = 32 << 20
	}
	const mostSmallBatches = 32
	batches := min(mostSmallBatches, batchesIn(targetBytes))
	batches = max(batches, 2*p.cfg.Workers) // keep all workers busy, even if batches are large
	// The only possible processors are the image decoder and Config.Transform.
	onlyDecodesImages := len(p.batches.processors) > 0 && p.cfg.Transform == nil
	if onlyDecodesImages { // one batch of images already keeps all cores busy, so save memory
		imageLimit := max(4, batchesIn(1<<30))
		batches = min(batches, imageLimit)
	}
	return batches
}

// rowBytes estimates the size of a row in a batch.
func (p *Pipeline) rowBytes() int {
	const imageBytes = 1 << 19 // roughly one decoded image; also the estimate for rows of unknown size
	table := p.firstTable()
	columnsPending := p.undescribed != nil
	if table == nil || p.hasBuckets() || columnsPending {
		return imageBytes
	}
	bytes, ragged := 8, false // the estimate starts above 0, because the caller divides by it
	for _, c := range p.columns {
		bytes += c.RowBytes()
		ragged = ragged || c.Ragged()
		if c.Kind == "size" { // this column accompanies images of varying size
			bytes += imageBytes
		}
	}
	if ragged { // variable-length columns have no fixed size, so add the average stored size of a row
		bytes += int(table.Bytes()) / max(1, table.Len())
	}
	return bytes
}

// Reading.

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
		// With streams, the counter counts each batch for Consumed. Without streams, the counter is nil;
		// delivering accepts a nil receiver, and returns batches unchanged.
		counted := p.batches.counter.Load().delivering(batches)
		counted(yield)
	}
}

// Read returns the batch of any step, without prefetching. The caller must release the batch. The error is a
// *batch.SampleError if a sample cannot be read, or a *shards.LostError if its file is missing or corrupt.
func (p *Pipeline) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, _, err := p.ReadReplaced(ctx, step)
	return b, err
}

// fetch is the variant of Read that Epochs uses. Its context is already registered for cancellation by Close.
func (p *Pipeline) fetch(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, _, err := p.skipper.read(ctx, step)
	return b, err
}

// Seek notifies the streams that an iteration will start at the given step. It warns if reaching that step is
// slow, and lets failed stream lanes retry. Epoch and Epochs call it automatically, so call it only if you use a
// custom loader. Unlike io.Seeker, it does not set a position, because each call to Read specifies its step.
func (p *Pipeline) Seek(epoch, skip int) { p.seekStreams(p.plan(), epoch, skip) }

// Resuming.

// Cursor returns the position after a step. Save it with the model that was trained on the step.
// With a [Stream], save each rank's cursor: see [JoinCursors].
func (p *Pipeline) Cursor(after batch.Step) sampler.Cursor {
	plan := p.plan()
	c := plan.cursor(after.Epoch, after.Index+1)
	if plan.stream != nil {
		// Streams also save the counts for Consumed, and their file positions (bookmarks).
		optimizerSteps, extraBatches := plan.splitter.Steps(c.Step)
		counts := p.batches.counter.Load().countsAfter(after)
		otherBytes := len(c.Order) + len(counts) // the rest of the cursor limits the size of the bookmarks
		bookmarks := plan.stream.bookmarks(c.Epoch, optimizerSteps, extraBatches > 0, otherBytes)
		c = c.WithBookmarks(counts, bookmarks)
	}
	return c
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
// The number of ranks and the global batch size may have changed: see sampler.Distributed.Resume. A [Stream] can
// resume with any global batch size. With Config.AllowChanges, the dataset may have changed too.
//
// Call Resume before Epochs, Plan and Sampler, because it also restores settings from the cursor: the lanes
// chosen by "streaming:auto", and the history of changes to a mixture. If it fails, the pipeline is unchanged.
func (p *Pipeline) Resume(c sampler.Cursor) (epoch, skip int, err error) {
	p.resuming.Lock()
	defer p.resuming.Unlock()
	nextPlan, position, err := resumer{&p.openData, p.fresh}.continueBatches(c)
	if err != nil {
		return 0, 0, err
	}
	// The counts for Consumed are checked now, but committed only once nothing else can fail.
	// Without streams, the counter is nil; prepareResume accepts a nil receiver, and commitCounts then returns nil.
	commitCounts, err := p.batches.counter.Load().prepareResume(c, nextPlan, position.Epoch, position.Step)
	if err == nil {
		err = p.adopt(nextPlan)
	}
	if err != nil {
		return 0, 0, err
	}
	p.batches.counter.Store(commitCounts())
	return position.Epoch, position.Step, nil
}

// adopt replaces the pipeline's plan, and tells the streams and the cache. If it fails, the old plan stays.
func (p *Pipeline) adopt(next *plan) error {
	p.arrangeStreams(next)
	before := p.current.Swap(next)
	// The cache needs no update if there are no files or no steps, or if the order is the same.
	if p.isCustomData || next.steps == 0 || next.sampler.Order.String() == before.sampler.Order.String() {
		return nil
	}
	err := p.follow(next)
	if err != nil { // the new order does not fit in the cache, for example: roll back
		p.arrangeStreams(before)
		p.current.Store(before)
		_ = p.follow(before) // it has worked before
	}
	return err
}
