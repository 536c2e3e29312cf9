// Package pipeline turns a data set into the batches of one rank. Most programs need only [Open]
// with a [Config], and the methods Epochs, Cursor, Resume, Stats and Close of its [Pipeline].
//
// It assembles the other packages: shards reads rows, sampler orders them, images decodes them and
// loader prefetches. Remote data is fetched ahead of the loop. If the cache is too small for all of
// it, it keeps the shards that are needed next.
//
// A [Dataset] selects, mixes and packs samples first. A [Stream] filters, tokenizes and packs files
// that were never counted.
//
// To copy batches to a GPU, pass the method Epochs to pinned.NewFeeder. To train with
// trainer/loop, use the Pipeline as Run.Data, and leave out Run.Order.
//
// [New] takes the program's own data. If that is all you read, the packages sampler, batch and loader
// do the same job in a far smaller binary: see the examples of package loader.
//
// Methods that say that they are plumbing serve Python's Loader and trainer/loop.
package pipeline

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/fault"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
	"github.com/shardfeed/shardfeed/shards"
)

// Data is a set of samples, numbered from 0: the program's own data for [New]. loop.Data is the
// same interface, for programs that train without this package.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step, such as one from batch.From. Several
	// goroutines call it at once. The pipeline sets the batch's position and padding, and releases
	// it. To mark a sample as bad, Read returns a *batch.SampleError with a number from step.Samples.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Pipeline reads the batches of one rank. Several goroutines and loops may use it at once.
type Pipeline struct {
	cfg     Config
	set     *view.Set
	reader  *view.Reader
	columns []shards.Column
	stages  []stage
	aligner *aligner // nil unless images are cropped or flipped
	skipper *skipper
	loader  *loader.Loader[*batch.Batch]
	times   stageTimes
	cancel  context.CancelFunc // frees the contexts of the sources; nil after New

	fresh    *plan                // of a run that begins
	current  atomic.Pointer[plan] // Resume may replace it
	resuming sync.Mutex

	own bool // whether New has made it

	// Only streams use these.
	transforms  *semaphore.Weighted // see stream.Pace
	describing  sync.Mutex
	counting    atomic.Pointer[counter]
	undescribed *switchableAllocator // the argument of addImages, until Describe has called it
}

// Open returns a pipeline for a file, directory, pattern or URL: see shards.Open. The caller
// closes it. ctx must last until then, since it also ends the work in the background.
func Open(ctx context.Context, path string, cfg Config) (*Pipeline, error) {
	return Files(path, shards.Options{}).Open(ctx, cfg)
}

// Open returns a pipeline for the data set, as the function [Open] does.
func (d Dataset) Open(ctx context.Context, cfg Config) (_ *Pipeline, err error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	p := &Pipeline{cfg: cfg}
	ctx, p.cancel = context.WithCancel(ctx)
	opts, first := cfg.Options, &switchableAllocator{cfg.Alloc}
	opts.Context, opts.Alloc = timing.With(ctx, &p.times.below), first
	if p.set, err = d.then(view.Direct, cfg.restrict).open(opts, view.Direct); err != nil {
		p.cancel()
		return nil, err
	}
	if p.reader, err = view.NewReader(p.set, first); err == nil {
		err = p.addColumns(ctx, first)
	}
	if err == nil {
		err = p.assemble()
	}
	if err == nil && p.Steps() > 0 {
		err = p.follow()
	}
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// addColumns describes the batches, unless that has to wait for Describe. first is the allocator of
// the tables.
func (p *Pipeline) addColumns(ctx context.Context, first *switchableAllocator) error {
	if !p.set.HasStreams() {
		return p.addImages(first)
	}
	p.undescribed = first
	if p.hasForeign() {
		return nil
	}
	return p.Describe(ctx)
}

// restrict applies Config.Select. A Config.Sampler gets the same samples in each epoch.
func (c Config) restrict(s *view.Set) (*view.Set, error) {
	if c.Select != nil || c.Sampler != nil {
		if err := s.RefuseStreams("Config.Sampler or Config.Select", "leave it out, and drop or repeat rows in the stream's transform"); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(c.Select, func(row int) bool { return row < 0 || row >= s.Len() }); i >= 0 {
		return nil, fault.Optionf("pipeline: Config.Select has row %d, and the data has %d rows", c.Select[i], s.Len())
	} else if c.Select != nil {
		return s.Pick(c.Select), nil
	} else if c.Sampler != nil {
		return s.Fixed(), nil
	}
	return s, nil
}

// New returns a pipeline for the program's own data. It refuses FillText and Images. Of
// Config.Options, it uses only SkipBad, Skipped and Alloc.
func New(data Data, cfg Config) (_ *Pipeline, err error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	if len(cfg.FillText) > 0 || cfg.Images.changesPixels() {
		return nil, fault.Optionf("pipeline: Config.FillText and Config.Images are for files: leave them out, or use Open")
	}
	p := &Pipeline{cfg: cfg, own: true}
	if p.set, err = cfg.restrict(view.Own(ownData{data, cfg})); err != nil {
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

// maxPrefetch is the most batches that are read ahead. Each takes memory.
const maxPrefetch = 4096

// prepare sets defaults, and reports the mistakes that show before the data is opened.
func (c *Config) prepare() error {
	if c.Workers == 0 {
		c.Workers = runtime.GOMAXPROCS(0)
	}
	if c.Warn == nil {
		c.Warn = func(message string) { slog.Warn(message) }
	}
	c.Warn = onceEach(c.Warn) // a table may be opened twice
	if c.Alloc == nil {
		c.Alloc = batch.Heap
	}
	if c.Workers < 0 || c.Workers > maxPrefetch {
		return fault.Optionf("pipeline: Config.Workers is %d: use 1 to %d", c.Workers, maxPrefetch)
	}
	if c.Prefetch < 0 || c.Prefetch > maxPrefetch {
		return fault.Optionf("pipeline: Config.Prefetch asks for %d batches: read at least 1 and at most %d batches ahead", c.Prefetch, maxPrefetch)
	}
	if _, err := c.Images.Decoder(c.Seed); err != nil {
		return err
	}
	if err := c.checkAccumulation(); err != nil {
		return err
	}
	empty := *c
	if c.Sampler != nil && c.Order != "" {
		return fault.Optionf("pipeline: Config.Order and Config.Sampler are both set: leave out one")
	}
	empty.Sampler = nil
	_, err := newPlan(empty, new(view.Set))
	return err
}

// assemble makes the plan and the loader.
func (p *Pipeline) assemble() (err error) {
	if p.cfg.Accumulation > 1 && p.Buckets() != "" {
		return fault.Optionf("pipeline: Config.Accumulation can't cut up buckets, which differ in size: leave it out and accumulate in the loop alone, or pack the rows")
	}
	if p.fresh, err = newPlan(p.cfg, p.set); err != nil {
		return err
	}
	p.current.Store(p.fresh)
	p.warnOfLanes()
	if p.cfg.Transform != nil {
		p.stages = append(p.stages, stage{p.transform, &p.times.transform})
	}
	if p.cfg.Prefetch == 0 {
		p.cfg.Prefetch = p.defaultPrefetch()
	}
	p.arrange(p.fresh)
	p.skipper = newSkipper(p)
	p.loader = loader.New(currentPlan{p}, p.Read, p.Prefetch())
	return nil
}

func (p *Pipeline) defaultPrefetch() int {
	fit := func(bytes int) int { return bytes / p.rowBytes() / p.plan().batches.Size }
	// With many small batches ahead, the loop and the workers seldom wait for each other.
	small := 8 << 20
	if p.set.Packed() { // its batches are large, but quickly made
		small = 32 << 20
	}
	n := max(2*p.cfg.Workers, min(32, fit(small)))
	if len(p.stages) > 0 && p.cfg.Transform == nil { // the images of one batch keep all cores busy
		n = min(n, max(4, fit(1<<30)))
	}
	return n
}

// rowBytes estimates the size of a row in a batch.
func (p *Pipeline) rowBytes() int {
	const unknown = 1 << 19 // about a photo
	table := p.Table()
	if table == nil || p.Buckets() != "" || p.undescribed != nil {
		return unknown
	}
	bytes, ragged := 8, false
	for _, c := range p.columns {
		bytes += c.RowBytes()
		ragged = ragged || c.Ragged()
		if c.Kind == "size" {
			bytes += unknown
		}
	}
	if ragged {
		bytes += int(table.Bytes()) / max(1, table.Len())
	}
	return bytes
}

// Epoch yields the batches of one epoch without the first skip: see [Pipeline.Epochs].
func (p *Pipeline) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return p.Epochs(ctx, epoch, skip, epoch+1)
}

// Epochs yields the batches of the epochs from first to end-1, without the first skip of epoch
// first. A batch is valid until the loop's body returns. An error is the last item.
func (p *Pipeline) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		p.Seek(first, skip)
		p.delivering(p.loader.Epochs(ctx, first, skip, end))(yield)
	}
}

// Prefetch returns Config.Workers and Config.Prefetch with their defaults. With [Pipeline.Plan]
// and [Pipeline.Read], it makes a loader of the program's own.
func (p *Pipeline) Prefetch() loader.Config {
	return loader.Config{Workers: p.cfg.Workers, Prefetch: p.cfg.Prefetch}
}

// Columns describes the columns of the batches before Config.Transform. Images that keep their
// size are followed by a column of the kind "size". Packed batches have the kind "offsets" for one
// list of the whole batch, and "scalar" for one number. The caller must not change the result, which
// is nil after New.
func (p *Pipeline) Columns() []shards.Column { return p.columns }

// Classes returns the names of the classes, for each column that has their numbers. The caller must
// not change the names.
func (p *Pipeline) Classes() map[string][]string {
	classes := map[string][]string{}
	for _, c := range p.columns {
		if c.Classes != nil {
			classes[c.Name] = c.Classes
		}
	}
	return classes
}

// Len returns the number of samples that all ranks together read in an epoch.
func (p *Pipeline) Len() int { return p.set.Len() }

// Samples returns how many different numbers the samples of batches can have. That is Len, except
// after Weighted, Mix and Bucket.
func (p *Pipeline) Samples() int { return p.reader.Rows() }

// Buckets returns the column that [Dataset.Bucket] has sorted by, or "". It is "*" if the lengths were
// given. It is plumbing.
func (p *Pipeline) Buckets() string { return p.reader.Tokens }

// File returns the name of the file that has a sample of a batch, for errors.
func (p *Pipeline) File(sample int) string { return p.reader.File(sample) }

// Version returns a hash that changes if the samples may have: see shards.Table.Version.
func (p *Pipeline) Version() string { return p.set.Version() }

// Table returns the first table that Open has opened, or nil after New. The pipeline closes it.
func (p *Pipeline) Table() *shards.Table {
	if tables := p.set.Tables(); len(tables) > 0 {
		return tables[0]
	}
	return nil
}

// Close ends the work in the background and closes the files. It may be called twice.
func (p *Pipeline) Close() error {
	if p.cancel != nil {
		defer p.cancel()
	}
	return p.set.Close()
}
