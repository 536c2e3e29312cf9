package pipeline

import (
	"cmp"
	"fmt"
	"iter"
	"math/bits"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/internal/footprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// cacheAdvisor compares the cache with what all sources and local ranks read at the same time, and says
// what to do if it is too small.
type cacheAdvisor struct {
	p       *Pipeline
	sampler sampler.Distributed
	tables  []footprint.Table // as in view.Set.Tables; nil for those that need no room
	fetched []footprint.Table // those that aren't nil

	warnedPeak atomic.Int64 // that check has warned of, or 0
	// firstShortage measures and explains the first shortage. By then the true sizes of some shards are
	// known, and the other ranks have opened the data.
	firstShortage func() (cacheDemand, string)
}

// cacheDemand is what some ranks need of the cache.
type cacheDemand struct {
	ranks  int
	meter  *footprint.Meter
	peak   int64 // bytes that are read at the same time
	budget cachedir.Budget
}

// newCacheAdvisor returns the room of a pipeline. It takes over the tables' warnings about a small cache.
func newCacheAdvisor(p *Pipeline) *cacheAdvisor {
	r := &cacheAdvisor{p: p, sampler: p.plan().sampler}
	for _, t := range p.set.Tables() {
		table := t.Footprint()
		r.tables = append(r.tables, table)
		if table != nil {
			r.fetched = append(r.fetched, table)
		}
	}
	r.firstShortage = sync.OnceValues(func() (cacheDemand, string) {
		ranks := max(p.localRanks(), min(1+r.fetched[0].Peers(), p.cfg.World))
		n := r.measure(footprint.NewMeter(r.tables), ranks)
		return n, r.explain(n)
	})
	for _, t := range r.fetched {
		t.OnShortage(r.warn)
	}
	return r
}

// warn reports a problem that a table has met, unless the warning of check has said as much.
func (r *cacheAdvisor) warn(problem string) {
	n, explanation := r.firstShortage()
	if warned := r.warnedPeak.Load(); problem != footprint.Slow || n.peak > warned+warned/4 {
		r.p.cfg.Warn(problem + ": " + explanation)
	}
}

// localRanks returns the number of ranks on this machine, as far as it is known.
func (p *Pipeline) localRanks() int {
	n, _ := strconv.Atoi(os.Getenv("LOCAL_WORLD_SIZE"))
	return max(1, min(cmp.Or(p.cfg.LocalRanks, n), p.cfg.World))
}

// check warns if the cache is too small.
func (r *cacheAdvisor) check() {
	if !slices.ContainsFunc(r.fetched, func(t footprint.Table) bool { return !t.Complete() }) {
		return
	}
	meter := footprint.NewMeter(r.tables)
	if meter.Total <= r.fetched[0].Budget(meter.Total).Bytes {
		return
	}
	if n := r.measure(meter, r.p.localRanks()); n.peak > n.budget.Bytes {
		r.warnedPeak.Store(n.peak)
		r.p.cfg.Warn(footprint.Slow + ": " + r.explain(n))
	}
}

// measure returns what so many ranks need.
func (r *cacheAdvisor) measure(meter *footprint.Meter, ranks int) cacheDemand {
	n := cacheDemand{ranks: ranks, meter: meter}
	n.peak = n.meter.Peak(machineSteps(r.sampler, ranks), r.p.reader.Needs)
	n.budget = r.fetched[0].Budget(n.meter.Total)
	return n
}

// machineSteps yields the samples that some neighbouring ranks read together in each step of the
// first epoch. The rank of d is one of them.
func machineSteps(d sampler.Distributed, ranks int) iter.Seq[[]int] {
	return func(yield func([]int) bool) {
		var nexts []func() (batch.Step, bool)
		first := d.Rank - d.Rank%ranks
		for d.Rank = first; d.Rank < min(first+ranks, max(1, d.World)); d.Rank++ {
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

// enough returns a cache size that suits a peak: it also has room for the shards that come next.
func (n cacheDemand) enough(peak int64) int64 { return min(2*peak, n.meter.Total+n.meter.Total/4) }

// explain gives the sizes and the advice that follow a problem.
func (r *cacheAdvisor) explain(n cacheDemand) string {
	return fmt.Sprintf("for %s and %s they take about %s, and the cache has room for %v: %s",
		plural(n.ranks, "rank"), plural(len(r.fetched), "source"), disk.FormatSize(n.peak), n.budget, r.advice(n))
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// advice names a cache size that fits, and an order that fits the present one if there is any.
func (r *cacheAdvisor) advice(n cacheDemand) string {
	size := n.enough(n.peak)
	if size <= n.budget.Bytes {
		return "other data takes room too, so " + r.largerCache(n.budget.Bytes+size)
	}
	if order := r.fittingOrder(n); order != "" {
		return fmt.Sprintf("%s, or in a new run Config.Order=%q", r.largerCache(size), order)
	}
	return r.largerCache(size)
}

func (r *cacheAdvisor) largerCache(bytes int64) string {
	if r.p.cfg.CacheSize != 0 {
		return fmt.Sprintf("use a larger cache (Options.CacheSize=%d, which is %s)", bytes, disk.FormatSize(bytes))
	}
	size := strings.ReplaceAll(disk.FormatSize(bytes), " ", "")
	return fmt.Sprintf("use a larger cache (SHARDFEED_CACHE_SIZE=%s, with SHARDFEED_CACHE on a disk that has this room)", size)
}

// fittingOrder returns streaming:auto or the streaming order with the most lanes that fits the
// budget, or "" if none does.
func (r *cacheAdvisor) fittingOrder(n cacheDemand) string {
	if r.p.cfg.Sampler != nil {
		return ""
	}
	fits := func(order string) bool {
		cfg := r.p.cfg
		cfg.Order = order
		cfg.Warn = func(string) {}
		other, err := newPlan(cfg, r.p.set)
		if err != nil {
			return false
		}
		peak := n.meter.Peak(machineSteps(other.sampler, n.ranks), r.p.reader.Needs)
		return n.enough(peak) <= n.budget.Bytes
	}
	if r.p.cfg.Order != StreamingAuto && fits(StreamingAuto) {
		return StreamingAuto
	}
	withLanes := func(exponent int) string { return fmt.Sprintf("streaming:%d", 1<<exponent) }
	tooMany := sort.Search(bits.Len(uint(r.sampler.Global)), func(exponent int) bool { return !fits(withLanes(exponent)) })
	if tooMany == 0 {
		return ""
	}
	return withLanes(tooMany - 1)
}
