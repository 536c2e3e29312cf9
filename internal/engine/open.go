package engine

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/loader"
)

// This file creates a Pipeline. Open and New both validate the options, wrap the data in a view.Set, and then
// assemble the parts that read it. Open also determines the columns, and starts to prefetch files.

// Open implements pipeline.Open.
func Open(ctx context.Context, path string, cfg Config) (*Pipeline, error) {
	return Files(path, storage.Options{}).Open(ctx, cfg)
}

// Open implements pipeline.Dataset.Open.
func (d Dataset) Open(ctx context.Context, cfg Config) (*Pipeline, error) {
	p, err := newPipeline(cfg)
	if err != nil {
		return nil, err
	}
	if ctx, err = inflight.With(ctx); err != nil { // all sources share one limit on downloads in flight
		return nil, err
	}
	ctx = cores.With(ctx, cores.RankShare(cfg.localRanks())) // decode with only this rank's share of the cores
	ctx, p.cancel = context.WithCancel(ctx)
	if p.set, err = p.openDataset(ctx, d, view.NewReadLimit(cfg.Workers)); err != nil {
		p.cancel()
		return nil, err
	}
	if err := p.finishOpen(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// openDataset opens d with the pipeline's options, and applies Config.Select to the result.
func (p *Pipeline) openDataset(ctx context.Context, d Dataset, readLimit view.ReadLimit) (*view.Set, error) {
	opts := openOptions{Options: p.cfg.Options, readLimit: readLimit, warnResume: p.cfg.WarnResume}
	if p.cfg.Transform != nil {
		opts.LoosePad = true // Pad may name columns that the transform creates
	}
	opts.Context = timing.With(ctx, &p.batches.times.tables) // the tables report their times for Stats
	opts.Alloc = p.tableAlloc
	// A table is opened for the most demanding view.ReadMode of its rows. Config.Select and the training loop both
	// accept the table's own batches (view.Direct), so rows are copied only if an operation of d requires it.
	const selectionMode, trainingLoopMode = view.Direct, view.Direct
	selected := d.derive(selectionMode, p.cfg.applySelection)
	return selected.open(opts, trainingLoopMode)
}

// finishOpen prepares the pipeline for reading after its dataset has been opened. It determines the batch columns,
// creates the loader, and schedules shard prefetching.
func (p *Pipeline) finishOpen(ctx context.Context) (err error) {
	if p.reader, err = view.NewReader(p.set, p.tableAlloc); err != nil {
		return err
	}
	if err := p.initColumns(ctx); err != nil {
		return err
	}
	if err := p.initLoader(); err != nil {
		return err
	}
	if p.Steps() > 0 {
		return p.schedulePrefetch(p.initialPlan) // the plan that initLoader has just built
	}
	return nil
}

// New implements pipeline.New.
func New(data Data, cfg Config) (*Pipeline, error) {
	p, err := newPipeline(cfg)
	if err != nil {
		return nil, err
	}
	if unsupported := cfg.optionsUnsupportedByNew(); len(unsupported) > 0 {
		return nil, fault.Optionf("pipeline: New does not support %s; to select, pad or truncate columns, use pipeline.Own "+
			"instead, and omit the options that apply only to files", strings.Join(unsupported, ", "))
	}
	p.isCustomData = true
	if p.set, err = cfg.applySelection(view.Passthrough(customData{data, p.cfg})); err != nil {
		return nil, err
	}
	if p.reader, err = view.NewReader(p.set, nil); err != nil {
		return nil, err
	}
	if err := p.initLoader(); err != nil {
		return nil, err
	}
	return p, nil
}

// optionsUnsupportedByNew returns the names of the options in c that ask for rows which [New] cannot produce.
func (c Config) optionsUnsupportedByNew() (names []string) {
	accepted := []string{
		"SkipBad", "Skipped", "Alloc", "Warn",
		// These change no rows of custom data, so one Config can serve both that and files.
		"Nulls", "Optional", "LooseFill", "LoosePad",
		"Cache", "CacheSize", "CopyFiles", "KeepDownloads", "Checksums", "Timeout", "Context", "Progress", "Unread",
	}
	for field, v := range reflect.ValueOf(c.Options).Fields() {
		isCollection := v.Kind() == reflect.Map || v.Kind() == reflect.Slice
		if isCollection && v.Len() == 0 {
			continue
		}
		if !v.IsZero() && !slices.Contains(accepted, field.Name) {
			names = append(names, "Options."+field.Name)
		}
	}
	if c.Images.ChangesPixels() {
		names = append(names, "Config.Images")
	}
	return names
}

// newPipeline validates cfg and returns a partially initialized Pipeline. The caller must attach the dataset.
func newPipeline(cfg Config) (*Pipeline, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	if err := checkPlanOptions(cfg); err != nil {
		return nil, err
	}
	p := &Pipeline{openedDataset: openedDataset{cfg: cfg}}
	p.tableAlloc = &view.SwitchableAllocator{Allocator: cfg.Alloc}
	p.batches.openedDataset = &p.openedDataset
	p.batches.plan = &p.current
	return p, nil
}

// applySelection returns the rows of s that are listed in c.Select, or all rows if c.Select is nil. For a custom
// sampler, it also ensures that each index refers to the same row in every epoch. It returns an error if either
// option is used with a Stream.
func (c Config) applySelection(s *view.Set) (*view.Set, error) {
	if c.Select != nil || c.Sampler != nil {
		const advice = "omit the option, and drop or repeat rows in the stream's transform"
		if err := s.CheckNoStreams("choosing rows with Config.Sampler or Config.Select", advice); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(c.Select, func(row int) bool { return row < 0 || row >= s.Len() }); i >= 0 {
		return nil, fault.Optionf("pipeline: Config.Select index %d is out of range: the dataset has %d rows", c.Select[i], s.Len())
	}
	if c.Select != nil {
		return s.SelectUnchecked(c.Select), nil
	}
	if c.Sampler != nil {
		// A custom sampler needs each sample number to mean the same row in every epoch. So Weighted and Mix must
		// draw their rows once, rather than for each epoch.
		return s.Freeze(), nil
	}
	return s, nil
}

// initLoader creates the initial sampling plan and the loader that reads its batches.
func (p *Pipeline) initLoader() (err error) {
	if p.cfg.Accumulation > 1 && p.hasBuckets() {
		return fault.Optionf("pipeline: Config.Accumulation cannot be combined with bucketing; " +
			"omit the option and accumulate gradients in the training loop, or use packing instead")
	}
	if err := p.checkDropBad(); err != nil {
		return err
	}
	p.set.ShareAcrossEpochs(p.cfg.orderName() == "streaming")
	if p.initialPlan, err = newSamplingPlan(p.cfg, p.set); err != nil {
		return err
	}
	if p.initialPlan.roundedOrders, err = findRoundedOrders(p.cfg, p.set, p.initialPlan); err != nil {
		return err
	}
	if err := p.limitEpochsOfFixedDraw(); err != nil {
		return err
	}
	p.initialPlan.fixedDrawQueries = fixedDrawQueries{&p.openedDataset}
	p.current.Store(p.initialPlan)
	p.warnIfPoorlyShuffled(p.initialPlan)
	if p.cfg.Transform != nil {
		if err := p.batches.addTransform(); err != nil {
			return err
		}
	}
	userPrefetch := p.cfg.Prefetch // the loader needs the original value, because 0 allows it to tune the depth
	if userPrefetch == 0 {
		p.cfg.Prefetch = p.initialPrefetch()
	}
	if p.set.HasStreams() {
		p.configureStreams(p.initialPlan)
		p.batches.counter.Store(newConsumptionCounter(&p.openedDataset, p.initialPlan))
	}
	p.skipper = newSkippingReader(&p.batches)
	p.loader = loader.New(&p.current, p.fetch, p.newLoaderConfig(userPrefetch))
	return nil
}
