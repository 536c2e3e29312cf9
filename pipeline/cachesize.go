package pipeline

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file checks that the disk cache is large enough for the shards that are in use at the same time.
// cacheadvice.go words the advice for the user if it is not.

// schedulePrefetch tells the tables which rows the plan will read, so that they fetch shards ahead of the loop
// and evict those that are needed last. It also checks the size of the cache.
//
// There are two checks:
//
//  1. The cache must be able to hold the first steps of each source, or this is an error. If the data may be a test
//     set, it is only a warning, and the tables do not prefetch.
//  2. The cache should suffice for all sources and all ranks on this machine together, or there is a warning.
func (d *openedDataset) schedulePrefetch(p *samplingPlan) error {
	d.warnIfInefficientOrder(p) // warns if the sampling order wastes downloads or padding
	advisor := newCacheAdvisor(d, p)
	for _, table := range advisor.cachedTables {
		table.OnShortage(advisor.warnCacheFull)
	}
	err := d.reader.Follow(p.prefetchSchedule())
	if refusal, ok := errors.AsType[*footprint.CacheTooSmallError](err); ok { // the first steps do not fit in the cache
		needed := advisor.estimateDemand(footprint.NewMeter(advisor.tables), d.cfg.localRanks())
		err = fmt.Errorf("%s; %s", refusal.Problem, advisor.suggestFix(needed))
	}
	if err == nil {
		advisor.warnIfTooSmall()
		return nil
	}
	mayBeTestSet := d.cfg.Select != nil || d.cfg.Order == "sequential"
	if mayBeTestSet {
		d.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
		return nil
	}
	return err
}

// cacheAdvisor compares the cache size limit with the demand: the data that all sources and local ranks read at the
// same time. It warns if the cache is too small.
type cacheAdvisor struct {
	data         *openedDataset
	sampler      sampler.Distributed
	tables       []footprint.Table // one entry per table in view.Set.Tables; nil if the table does not use the cache
	cachedTables []footprint.Table // the non-nil entries of tables; the first one is asked about the cache itself

	warnedPeak    atomic.Int64         // the peak demand in bytes that warnIfTooSmall has reported, or 0
	firstShortage func() cacheShortage // calls measureShortage once, and remembers the result
}

// cacheDemand is how much of the cache some ranks need.
type cacheDemand struct {
	ranks  int
	meter  *footprint.Meter // computes the demand; its Total is the size of all data that uses the cache
	peak   int64            // bytes that are read at the same time
	budget cachedir.Budget  // the cache size limit
}

// newCacheAdvisor returns the advisor for a plan.
func newCacheAdvisor(d *openedDataset, p *samplingPlan) *cacheAdvisor {
	a := &cacheAdvisor{data: d, sampler: p.sampler}
	for _, t := range d.set.Tables() {
		table := t.Footprint()
		a.tables = append(a.tables, table)
		if table != nil {
			a.cachedTables = append(a.cachedTables, table)
		}
	}
	a.firstShortage = sync.OnceValue(a.measureShortage)
	return a
}

// warnIfTooSmall estimates the demand before reading begins, and warns if it exceeds the cache size limit.
func (a *cacheAdvisor) warnIfTooSmall() {
	needsFetching := func(t footprint.Table) bool { return !t.Complete() }
	if !slices.ContainsFunc(a.cachedTables, needsFetching) {
		return
	}
	meter := footprint.NewMeter(a.tables)
	if meter.Total <= a.cachedTables[0].Budget(meter.Total).Bytes { // the whole dataset fits
		return
	}
	if demand := a.estimateDemand(meter, a.data.cfg.localRanks()); demand.peak > demand.budget.Bytes {
		a.warnedPeak.Store(demand.peak)
		a.data.cfg.Warn(footprint.Slow + ": " + a.formatShortage(demand))
	}
}

// warnCacheFull warns that a table has run out of cache space while reading. problem describes the effect.
//
// One such problem, footprint.Slow ("reading is slow"), may have been predicted by warnIfTooSmall. It is reported
// again only if the measured demand exceeds that estimate by more than 25%.
func (a *cacheAdvisor) warnCacheFull(problem string) {
	measured := a.firstShortage()
	warnedPeak := a.warnedPeak.Load()
	alreadyWarned := problem == footprint.Slow && measured.peak <= warnedPeak+warnedPeak/4
	if !alreadyWarned {
		a.data.cfg.Warn(problem + ": " + measured.explanation)
	}
}

// cacheShortage describes the demand at a time when the cache has run out of space.
type cacheShortage struct {
	peak        int64  // bytes that are read at the same time
	explanation string // for a warning
}

// measureShortage measures the demand after reading has begun. That is more accurate than the first estimate, because
// the actual sizes of some shards are known by then, and the other ranks have opened the dataset.
func (a *cacheAdvisor) measureShortage() cacheShortage {
	observedRanks := min(1+a.cachedTables[0].Peers(), a.data.cfg.World) // this process and those that share its cache
	ranks := max(a.data.cfg.localRanks(), observedRanks)
	demand := a.estimateDemand(footprint.NewMeter(a.tables), ranks)
	return cacheShortage{peak: demand.peak, explanation: a.formatShortage(demand)}
}

// estimateDemand returns the cache demand of the given number of ranks on this machine in the first epoch.
func (a *cacheAdvisor) estimateDemand(meter *footprint.Meter, ranks int) cacheDemand {
	demand := cacheDemand{ranks: ranks, meter: meter}
	demand.peak = demand.meter.Peak(localSamplesByStep(a.sampler, ranks), a.data.reader.Needs)
	demand.budget = a.cachedTables[0].Budget(demand.meter.Total)
	return demand
}

// localSamplesByStep yields, for each step of the first epoch, the samples of all ranks on this machine. It assumes
// that each machine runs the given number of consecutive ranks.
func localSamplesByStep(d sampler.Distributed, ranksPerMachine int) iter.Seq[[]int] {
	return func(yield func([]int) bool) {
		var nexts []func() (batch.Step, bool) // for each rank, a function that returns its next step
		firstRank := d.Rank - d.Rank%ranksPerMachine
		endRank := min(firstRank+ranksPerMachine, max(1, d.World))
		for rank := firstRank; rank < endRank; rank++ {
			d.Rank = rank // d is a copy
			next, stop := iter.Pull(d.Batches().Epoch(0, 0))
			defer stop()
			nexts = append(nexts, next)
		}
		var samples []int
		for {
			samples = samples[:0]
			for _, next := range nexts {
				step, _ := next() // it is empty after the end
				samples = append(samples, step.Samples...)
			}
			if len(samples) == 0 || !yield(samples) {
				return
			}
		}
	}
}
