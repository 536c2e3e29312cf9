// Package pipeline turns a data set into the batches of one rank. It assembles the other
// packages: shards reads rows, sampler orders them, images decodes them and loader prefetches.
//
// [Open] a data set, and range over [Pipeline.Epochs]. Remote data is fetched ahead of the loop.
// If the cache is too small for all of it, it keeps the shards that are needed next.
//
// To copy batches to a GPU, pass the method Epochs to pinned.NewFeeder. To train with
// trainer/loop, use the Pipeline as Run.Data and its Sampler as Run.Order.
package pipeline

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"runtime"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/shards"
)

// Data is a set of samples, numbered from 0.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step. Several goroutines call it at once.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Pipeline reads the batches of one rank. Several goroutines and loops may use it at once.
type Pipeline struct {
	cfg     Config
	data    Data
	table   *shards.Table // the same as data, or nil after New
	columns []shards.Column
	plan    plan
	stages  []stage
	fetch   loader.Fetch[*batch.Batch]
	loader  *loader.Loader[*batch.Batch]
	times   times
}

// Open returns a pipeline for a file, directory, pattern or URL: see shards.Open. The caller
// closes it. ctx must last until then, since it also ends the work in the background.
func Open(ctx context.Context, path string, cfg Config) (*Pipeline, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	p := &Pipeline{cfg: cfg}
	opts, first := cfg.Options, &allocator{cfg.Alloc}
	opts.Context, opts.Alloc = timing.With(ctx, &p.times.below), first
	table, err := shards.Open(path, opts)
	if err != nil {
		return nil, err
	}
	p.data, p.table = table, table
	if err = p.addImages(first); err == nil {
		err = p.assemble(table.Rows())
	}
	if err == nil && p.Steps() > 0 {
		err = p.follow()
	}
	if err != nil {
		return nil, errors.Join(err, table.Close())
	}
	return p, nil
}

// follow makes the cache follow the plan. A cache that is too small for the first steps is an
// error if all rows are shuffled. A selection or a sequential pass, such as a test set, goes on
// without looking ahead.
func (p *Pipeline) follow() error {
	err := p.table.Follow(p.rowSteps)
	if err == nil || p.cfg.Select == nil && p.cfg.Order != "sequential" {
		return err
	}
	p.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
	return nil
}

// New returns a pipeline for the program's own data. It refuses FillText and Images. Of
// Config.Options, it uses only SkipBad and Skipped.
func New(data Data, cfg Config) (*Pipeline, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	if len(cfg.FillText) > 0 || cfg.Images.changesPixels() {
		return nil, errors.New("pipeline: Config.FillText and Config.Images are for files: leave them out, or use Open")
	}
	p := &Pipeline{cfg: cfg, data: data}
	if err := p.assemble([]int{data.Len()}); err != nil {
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
	if c.Alloc == nil {
		c.Alloc = batch.Heap
	}
	if c.Workers < 0 || c.Workers > maxPrefetch {
		return fmt.Errorf("pipeline: Config.Workers is %d: use 1 to %d", c.Workers, maxPrefetch)
	}
	if c.Prefetch < 0 || c.Prefetch > maxPrefetch {
		return fmt.Errorf("pipeline: Config.Prefetch asks for %d batches: read at least 1 and at most %d batches ahead", c.Prefetch, maxPrefetch)
	}
	if _, err := c.Images.Decoder(c.Seed); err != nil {
		return err
	}
	empty := *c
	if c.Sampler != nil && c.Order != "" {
		return errors.New("pipeline: Config.Order and Config.Sampler are both set: leave out one")
	}
	empty.Sampler = nil
	_, err := newPlan(empty, nil)
	return err
}

// assemble makes the plan and the loader for shards with these numbers of rows.
func (p *Pipeline) assemble(rows []int) error {
	samples, err := selected(rows, p.cfg.Select)
	if err != nil {
		return err
	}
	if p.plan, err = newPlan(p.cfg, samples); err != nil {
		return err
	}
	if p.cfg.Transform != nil {
		p.stages = append(p.stages, stage{p.cfg.Transform, &p.times.transform})
	}
	if p.cfg.Prefetch == 0 {
		// With many small batches ahead, the loop and the workers seldom wait for each other.
		p.cfg.Prefetch = max(2*p.cfg.Workers, min(32, 8<<20/p.rowBytes()/p.plan.batches.Size))
	}
	if p.fetch = p.read; p.cfg.SkipBad > 0 {
		p.fetch = batch.ReplaceBad(p.read, p.Len(), p.allowBad())
	}
	p.loader = loader.New(p.plan, p.fetch, p.Prefetch())
	return nil
}

// rowBytes estimates the size of a row in a batch.
func (p *Pipeline) rowBytes() int {
	const unknown = 1 << 19 // about a photo
	if p.table == nil {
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
		bytes += int(p.table.Bytes()) / max(1, p.table.Len())
	}
	return bytes
}

// Epoch yields the batches of one epoch without the first skip: see [Pipeline.Epochs].
func (p *Pipeline) Epoch(ctx context.Context, epoch, skip int) iter.Seq2[*batch.Batch, error] {
	return p.loader.Epoch(ctx, epoch, skip)
}

// Epochs yields the batches of the epochs from first to end-1, without the first skip of epoch
// first. A batch is valid until the loop's body returns. An error is the last item.
func (p *Pipeline) Epochs(ctx context.Context, first, skip, end int) iter.Seq2[*batch.Batch, error] {
	return p.loader.Epochs(ctx, first, skip, end)
}

// Prefetch returns Config.Workers and Config.Prefetch with their defaults. With [Pipeline.Plan]
// and [Pipeline.Read], it makes a loader of the program's own.
func (p *Pipeline) Prefetch() loader.Config {
	return loader.Config{Workers: p.cfg.Workers, Prefetch: p.cfg.Prefetch}
}

// Columns describes the columns of the batches before Config.Transform. Images that keep their
// size are followed by a column of the kind "size". The caller must not change the result, which
// is nil after New.
func (p *Pipeline) Columns() []shards.Column { return p.columns }

// Table returns the table that Open has opened, or nil after New. The pipeline closes it.
func (p *Pipeline) Table() *shards.Table { return p.table }

// Close ends the work in the background and closes the files. It may be called twice.
func (p *Pipeline) Close() error {
	if p.table == nil {
		return nil
	}
	return p.table.Close()
}
