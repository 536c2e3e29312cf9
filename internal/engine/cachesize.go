package engine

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
// cacheadvice.go formats the advice for the user if it is not.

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

// cacheAdvisor warns if the disk cache is too small for the working set, that is, the shards that the ranks on this
// machine read at the same time.
type cacheAdvisor struct {
	data         *openedDataset
	sampler      sampler.Distributed
	tables       []footprint.Table // one entry per table in view.Set.Tables; nil if the table does not use the cache
	cachedTables []footprint.Table // the non-nil entries of tables

	warnedPeak    atomic.Int64         // the peak demand in bytes that warnIfTooSmall has reported, or 0
	firstShortage func() cacheShortage // memoizes measureShortage
}

// cacheDemand describes how much disk cache space the ranks on one machine require.
type cacheDemand struct {
	ranks  int              // the number of ranks that share the cache
	meter  *footprint.Meter // estimates cache usage from shard sizes
	peak   int64            // the maximum number of bytes in use at the same time
	budget cachedir.Budget  // the cache size limit
}

// newCacheAdvisor returns a cacheAdvisor that checks whether the disk cache is large enough to read d in p's sampling
// order.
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

// warnIfTooSmall estimates the required cache space before reading begins, and warns if it exceeds the cache size
// limit.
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

// warnCacheFull warns that the disk cache has run out of space. The message consists of the given problem
// description, the required size and a suggested fix. If the user was already warned about slow reads at startup,
// that warning is repeated only if the required size has grown by more than 25%.
func (a *cacheAdvisor) warnCacheFull(problem string) {
	measured := a.firstShortage()
	warnedPeak := a.warnedPeak.Load()
	alreadyWarned := problem == footprint.Slow && measured.peak <= warnedPeak+warnedPeak/4
	if !alreadyWarned {
		a.data.cfg.Warn(problem + ": " + measured.explanation)
	}
}

// cacheShortage records how much space was required when the disk cache filled up.
type cacheShortage struct {
	peak        int64  // the maximum number of bytes in use at the same time
	explanation string // warning text with the required size and a suggested fix
}

// measureShortage recomputes the required cache space after the cache has filled up. The result is more accurate than
// the initial estimate, because by then some shard sizes are known and the other ranks have opened the dataset.
func (a *cacheAdvisor) measureShortage() cacheShortage {
	observedRanks := min(1+a.cachedTables[0].Peers(), a.data.cfg.World) // this process and those that share its cache
	ranks := max(a.data.cfg.localRanks(), observedRanks)
	demand := a.estimateDemand(footprint.NewMeter(a.tables), ranks)
	return cacheShortage{peak: demand.peak, explanation: a.formatShortage(demand)}
}

// estimateDemand estimates the cache space required during the first epoch if the given number of ranks share this
// machine's cache.
func (a *cacheAdvisor) estimateDemand(meter *footprint.Meter, ranks int) cacheDemand {
	demand := cacheDemand{ranks: ranks, meter: meter}
	demand.peak = demand.meter.Peak(localSamplesByStep(a.sampler, ranks), a.data.reader.VisitNeededRows)
	demand.budget = a.cachedTables[0].Budget(demand.meter.Total)
	return demand
}

// localSamplesByStep yields, for each step of the first epoch, the samples read by all ranks on this machine. It
// assumes that the ranks on a machine are numbered consecutively.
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
