package engine

import (
	"fmt"
	"math/bits"
	"sort"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// This file formats the advice for a disk cache that is too small. A cacheDemand records how many bytes of shards are
// in use at the same time (its peak), and what the cache size limit is (its budget). The advice is either a larger
// cache, or a sampling order that uses fewer shards at a time.

// formatShortage returns warning text that states how much cache space is required, what the size limit is, and how
// to fix the shortage.
func (a *cacheAdvisor) formatShortage(demand cacheDemand) string {
	return fmt.Sprintf("with %s and %s, the shards in use require about %s, but the cache size limit is %v; %s",
		plural(demand.ranks, "rank"), plural(len(a.cachedTables), "source"), disk.FormatSize(demand.peak), demand.budget, a.suggestFix(demand))
}

// suggestFix returns advice for a user whose cache is too small. It suggests a sufficient cache size and, if
// possible, a sampling order that would work with the current size.
func (a *cacheAdvisor) suggestFix(demand cacheDemand) string {
	size := recommendedCacheSize(demand.peak, demand.meter.Total)
	if size <= demand.budget.Bytes { // this dataset alone would fit, so other data must be using the space
		return "the cache also contains other data, so " + a.resizeAdvice(demand.budget.Bytes+size)
	}
	if order := a.suggestOrder(demand); order != "" {
		return fmt.Sprintf("%s, or start a new run with Config.Order=%q", a.resizeAdvice(size), order)
	}
	return a.resizeAdvice(size)
}

// recommendedCacheSize returns the recommended cache size for a peak demand. That is twice the peak, to leave space for
// prefetched shards, but at most 25% more than the whole dataset.
func recommendedCacheSize(peakBytes, datasetBytes int64) int64 {
	return min(2*peakBytes, datasetBytes+datasetBytes/4)
}

// resizeAdvice returns a message that tells the user to raise the cache size limit to newSize bytes. It refers to
// Options.CacheSize if that option is set, and to the environment variable otherwise.
func (a *cacheAdvisor) resizeAdvice(newSize int64) string {
	if a.data.cfg.CacheSize != 0 {
		return fmt.Sprintf("use a larger cache by setting Options.CacheSize=%d (%s)", newSize, disk.FormatSize(newSize))
	}
	size := strings.ReplaceAll(disk.FormatSize(newSize), " ", "")
	return fmt.Sprintf("use a larger cache by setting SHARDFEED_CACHE_SIZE=%s (SHARDFEED_CACHE must be on a disk with "+
		"enough free space)", size)
}

// suggestOrder returns the name of a sampling order whose working set fits in the cache, or "" if there is none. It
// prefers "streaming:auto", and then "streaming:N" with the largest N (shards read at a time) that is a power of two.
func (a *cacheAdvisor) suggestOrder(demand cacheDemand) string {
	if a.data.cfg.Sampler != nil { // a custom sampler takes the place of Config.Order
		return ""
	}
	if a.data.cfg.Order != StreamingAuto && a.orderFitsCache(StreamingAuto, demand) {
		return StreamingAuto
	}
	var candidates []string // with 1, 2, 4, ... lanes, up to the global batch size
	for exponent := range bits.Len(uint(a.sampler.Global)) {
		candidates = append(candidates, fmt.Sprintf("streaming:%d", 1<<exponent))
	}
	firstTooLarge := sort.Search(len(candidates), func(i int) bool { return !a.orderFitsCache(candidates[i], demand) })
	if firstTooLarge == 0 {
		return ""
	}
	return candidates[firstTooLarge-1]
}

// orderFitsCache reports whether the cache would be large enough if the pipeline used the named sampling order. The
// number of ranks and the cache size limit are taken from demand.
func (a *cacheAdvisor) orderFitsCache(order string, demand cacheDemand) bool {
	cfg := a.data.cfg
	cfg.Order = order
	cfg.Warn = func(string) {} // this plan is only a trial
	trial, err := newSamplingPlan(cfg, a.data.set)
	if err != nil { // the order does not work with this dataset, so it must not be recommended
		return false
	}
	samplesByStep := localSamplesByStep(trial.sampler, demand.ranks) // of all ranks that share this machine's cache
	trialPeak := demand.meter.Peak(samplesByStep, a.data.reader.VisitNeededRows)
	return recommendedCacheSize(trialPeak, demand.meter.Total) <= demand.budget.Bytes
}
