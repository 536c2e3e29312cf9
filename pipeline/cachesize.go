package pipeline

import (
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file checks that the disk cache is large enough for the shards that are in use at the same time, and
// builds the advice for the user if it is not.

// follow tells the tables which rows the plan will read, so that they fetch shards ahead of the loop and
// evict those that are needed last. It also checks the size of the cache.
//
// There are two checks:
//
//  1. The cache must be able to hold the first steps of each source, or follow fails. Config.Select and the order
//     "sequential" are typical of a test set, so with them it only warns, and the tables do not prefetch.
//  2. The cache should suffice for all sources and local ranks together. Otherwise follow warns.
func (d *openData) follow(p *plan) error {
	d.warnOfOrder(p)
	advisor := newCacheAdvisor(d, p)
	err := d.reader.Follow(p.lookAhead())
	if refusal, ok := errors.AsType[*footprint.Refusal](err); ok { // the first steps do not fit in the cache
		needed := advisor.measure(footprint.NewMeter(advisor.tables), d.cfg.localRanks())
		err = fmt.Errorf("%s; %s", refusal.Problem, advisor.advice(needed))
	}
	if err == nil {
		advisor.check()
		return nil
	}
	mayBeTestSet := d.cfg.Select != nil || d.cfg.Order == "sequential"
	if mayBeTestSet {
		d.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
		return nil
	}
	return err
}

// cacheAdvisor compares the cache size limit with the data that all sources and local ranks read at the same
// time. If the cache is too small, it recommends a larger size or a different sampling order.
type cacheAdvisor struct {
	data    *openData
	sampler sampler.Distributed
	tables  []footprint.Table // one entry per table in view.Set.Tables; nil if the table does not use the cache
	cached  []footprint.Table // the non-nil entries of tables; the first one is asked about the cache itself

	warnedPeak atomic.Int64 // the peak demand in bytes that was warned of before reading began, or 0
	// firstShortage measures and explains the demand once, when a table first runs out of cache space. By then
	// the actual sizes of some shards are known, and the other ranks have opened the dataset.
	firstShortage func() (cacheDemand, string)
}

// cacheDemand is how much of the cache some ranks need.
type cacheDemand struct {
	ranks  int
	meter  *footprint.Meter // computes the demand; its Total is the size of all data that uses the cache
	peak   int64            // bytes that are read at the same time
	budget cachedir.Budget  // the cache size limit
}

// newCacheAdvisor returns the advisor for a plan. From now on, the tables report a shortage to it.
func newCacheAdvisor(d *openData, p *plan) *cacheAdvisor {
	a := &cacheAdvisor{data: d, sampler: p.sampler}
	for _, t := range d.set.Tables() {
		table := t.Footprint()
		a.tables = append(a.tables, table)
		if table != nil {
			a.cached = append(a.cached, table)
		}
	}
	a.firstShortage = sync.OnceValues(func() (cacheDemand, string) {
		observedRanks := min(1+a.cached[0].Peers(), d.cfg.World) // this process and those that share its cache
		ranks := max(d.cfg.localRanks(), observedRanks)
		demand := a.measure(footprint.NewMeter(a.tables), ranks)
		return demand, a.explain(demand)
	})
	for _, t := range a.cached {
		t.OnShortage(a.warn)
	}
	return a
}

// warn reports that a table has run out of cache space. If the user was warned of slow reading before it began,
// that warning is repeated only if the demand has since grown by more than 25%.
func (a *cacheAdvisor) warn(problem string) {
	demand, explanation := a.firstShortage()
	warnedPeak := a.warnedPeak.Load()
	alreadyWarned := problem == footprint.Slow && demand.peak <= warnedPeak+warnedPeak/4
	if !alreadyWarned {
		a.data.cfg.Warn(problem + ": " + explanation)
	}
}

// check warns if the cache is too small.
func (a *cacheAdvisor) check() {
	needsFetching := func(t footprint.Table) bool { return !t.Complete() }
	if !slices.ContainsFunc(a.cached, needsFetching) {
		return
	}
	meter := footprint.NewMeter(a.tables)
	if meter.Total <= a.cached[0].Budget(meter.Total).Bytes { // the whole dataset fits
		return
	}
	if demand := a.measure(meter, a.data.cfg.localRanks()); demand.peak > demand.budget.Bytes {
		a.warnedPeak.Store(demand.peak)
		a.data.cfg.Warn(footprint.Slow + ": " + a.explain(demand))
	}
}

// measure returns the cache demand of the given number of ranks on this machine in the first epoch.
func (a *cacheAdvisor) measure(meter *footprint.Meter, ranks int) cacheDemand {
	demand := cacheDemand{ranks: ranks, meter: meter}
	demand.peak = demand.meter.Peak(machineSteps(a.sampler, ranks), a.data.reader.Needs)
	demand.budget = a.cached[0].Budget(demand.meter.Total)
	return demand
}

// machineSteps yields, for each step of the first epoch, the samples of all ranks on this machine. It assumes
// that each machine runs the given number of consecutive ranks.
func machineSteps(d sampler.Distributed, ranks int) iter.Seq[[]int] {
	return func(yield func([]int) bool) {
		var nexts []func() (batch.Step, bool) // for each rank, a function that returns its next step
		firstRank := d.Rank - d.Rank%ranks
		endRank := min(firstRank+ranks, max(1, d.World))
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

// recommendedSize returns the recommended cache size for a peak demand. That is twice the peak, to leave space for
// prefetched shards, but at most 25% more than the whole dataset.
func (d cacheDemand) recommendedSize(peak int64) int64 {
	return min(2*peak, d.meter.Total+d.meter.Total/4)
}

// explain returns the part of a warning that states the required size, the limit and the advice.
func (a *cacheAdvisor) explain(demand cacheDemand) string {
	return fmt.Sprintf("with %s and %s, the shards in use require about %s, but the cache size limit is %v; %s",
		plural(demand.ranks, "rank"), plural(len(a.cached), "source"), disk.FormatSize(demand.peak), demand.budget, a.advice(demand))
}

// advice names a cache size that is large enough. It also names an order that fits the present size,
// if there is one.
func (a *cacheAdvisor) advice(demand cacheDemand) string {
	size := demand.recommendedSize(demand.peak)
	if size <= demand.budget.Bytes { // this dataset alone would fit, so other data must be using the space
		return "the cache also contains other data, so " + a.largerCache(demand.budget.Bytes+size)
	}
	if order := a.fittingOrder(demand); order != "" {
		return fmt.Sprintf("%s, or start a new run with Config.Order=%q", a.largerCache(size), order)
	}
	return a.largerCache(size)
}

// largerCache returns the advice to raise the limit to bytes, using the setting that is currently in effect.
func (a *cacheAdvisor) largerCache(bytes int64) string {
	if a.data.cfg.CacheSize != 0 {
		return fmt.Sprintf("use a larger cache by setting Options.CacheSize=%d (%s)", bytes, disk.FormatSize(bytes))
	}
	size := strings.ReplaceAll(disk.FormatSize(bytes), " ", "")
	return fmt.Sprintf("use a larger cache by setting SHARDFEED_CACHE_SIZE=%s (SHARDFEED_CACHE must be on a disk with "+
		"enough free space)", size)
}

// fittingOrder returns a sampling order whose demand fits in the cache, or "" if there is none. It prefers
// "streaming:auto", and then "streaming:N" with the most lanes N. Each lane reads one shard at a time.
func (a *cacheAdvisor) fittingOrder(demand cacheDemand) string {
	if a.data.cfg.Sampler != nil {
		return ""
	}
	fits := func(order string) bool {
		cfg := a.data.cfg
		cfg.Order = order
		cfg.Warn = func(string) {}
		other, err := newPlan(cfg, a.data.set)
		if err != nil {
			return false
		}
		peak := demand.meter.Peak(machineSteps(other.sampler, demand.ranks), a.data.reader.Needs)
		return demand.recommendedSize(peak) <= demand.budget.Bytes
	}
	if a.data.cfg.Order != StreamingAuto && fits(StreamingAuto) {
		return StreamingAuto
	}
	// Search among 1, 2, 4, ... lanes, up to the global batch size, for the first number that does not fit.
	withLanes := func(exponent int) string { return fmt.Sprintf("streaming:%d", 1<<exponent) }
	exponents := bits.Len(uint(a.sampler.Global))
	tooMany := sort.Search(exponents, func(exponent int) bool { return !fits(withLanes(exponent)) })
	if tooMany == 0 {
		return ""
	}
	return withLanes(tooMany - 1)
}
