package engine

import (
	"fmt"

	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/loader"
)

// This file explains why the training loop waits for data. Package pace diagnoses the cause from the loader's recent
// measurements (Stats.Pace). The advice here depends on that cause, and on the loading stage that takes longest.

// Bottleneck implements pipeline.Stats.Bottleneck.
func (s Stats) Bottleneck() (stage, advice string) {
	s.Pace = s.stallMetrics() // s is a copy
	cause, diagnosis := pace.Diagnose(s.Pace)
	if cause == pace.None {
		return "none", diagnosis + "."
	}
	stage = s.slowestStage()
	return stage, fmt.Sprintf("%s; %s. The slowest loading stage is %s.", diagnosis, s.tuningAdvice(cause, stage), stage)
}

// stallMetrics returns the measurements used to diagnose data stalls. They normally cover only recent steps. If too
// few steps have been measured, the fraction of time spent waiting is computed from the totals since Open instead.
func (s Stats) stallMetrics() loader.Pace {
	result := s.Pace
	tooFewRecentSteps := s.Pace.Recent == 0 || s.Steps <= s.Pace.Workers
	// The totals include the waits between epochs (Gaps). Diagnose adds those itself, and would count them twice.
	totalsAreUsable := s.Pace.Gaps == 0
	if tooFewRecentSteps && totalsAreUsable {
		totals := s.Stats
		// Stalled is the wait that is in progress. The totals lack it if the loader was built with LoaderConfig.
		totals.Wait = max(totals.Wait, s.Pace.Stalled)
		result.Wait = totals.WaitShare()
		result.Shortfall = result.Wait // attribute the whole wait to low throughput, not to occasional slow samples
	}
	if s.Setup.streams { // streams work in their own goroutines, so the workers' fetch time is meaningless
		result.Fetch = 0
	}
	return result
}

// slowestStage returns the name of the loading stage that has taken the most time, such as "download" or "decode".
func (s Stats) slowestStage() string {
	switch max(s.Download, s.Decode, s.Gather, s.Transform) {
	case s.Gather:
		return "gather"
	case s.Download:
		return "download"
	case s.Decode:
		return "decode"
	}
	return "user code"
}

// tuningAdvice returns a message that suggests how to reduce data stalls, given their cause and the slowest loading
// stage.
func (s Stats) tuningAdvice(cause pace.Cause, slowestStage string) string {
	switch {
	case cause == pace.Gaps: // the training loop waits between epochs
		return "iterate with Epochs, which prefetches across epoch boundaries"
	case slowestStage == "download" && !s.Setup.streams:
		return `increase SHARDFEED_CACHE_SIZE until the dataset fits in the cache, ` +
			`and make sure that Config.Order is "streaming:auto"`
	case cause == pace.SlowSamples:
		return s.slowSamplesAdvice()
	case cause == pace.Overhead:
		return "use larger batches, since more workers would not help"
	case cause == pace.Waiting:
		return s.blockedWorkersAdvice(slowestStage)
	}
	return s.cpuBoundAdvice(slowestStage)
}

// slowSamplesAdvice returns tuning advice for the case in which occasional slow samples drain the prefetch queue.
func (s Stats) slowSamplesAdvice() string {
	largestAutoPrefetch := pace.MaxDepthPerWorker * s.Pace.Workers // in batches
	if s.Pace.Prefetch >= largestAutoPrefetch {
		return "the prefetch queue is large, but starts empty in each loop, so iterate with Epochs or speed up the slowest samples"
	}
	// Suggest four times the current depth, and at least 8 batches per worker.
	suggested := min(maxPrefetch, 4*max(s.Pace.Prefetch, 2*s.Pace.Workers))
	return fmt.Sprintf("set Config.Prefetch to %d if there is enough memory", suggested)
}

// saturatingRowReads is the number of concurrent row reads beyond which more workers do not speed up a file system.
const saturatingRowReads = 32

// blockedWorkersAdvice returns tuning advice for the case in which the workers spend most of their time blocked,
// usually on I/O.
func (s Stats) blockedWorkersAdvice(slowestStage string) string {
	// Estimate the workers that would eliminate the wait: if the loop waits half of the time, twice as many.
	neededWorkers := int(min(pace.MaxWorkers, float64(max(1, s.Pace.Workers))/(1-s.Pace.Wait)))
	// The rows in flight are Workers * Samples/Steps. Both sides are multiplied by Steps to avoid the division.
	manyRowsInFlight := s.Pace.Workers*s.Samples >= saturatingRowReads*max(1, s.Steps)
	lacksRoom := s.Pace.Room < neededWorkers // Room is the largest allowed prefetch depth, and each worker needs a batch
	limit, isAuto := pace.WorkerLimit(s.Pace), pace.HasAutoWorkers(s.Pace)
	switch {
	case slowestStage == "gather" && manyRowsInFlight && !s.Setup.streams:
		return "rows are already read in parallel, so copy the data to a faster disk or file system"
	case limit > 0:
		return s.limitedWorkersAdvice(limit)
	case s.Setup.streams:
		return "increase Config.Workers and Streaming.Lanes"
	case isAuto && lacksRoom && s.Pace.Workers >= s.Pace.Room:
		return fmt.Sprintf("workers are added automatically, but each needs a prefetched batch, "+
			"so set Config.Prefetch to %d if there is enough memory", 2*neededWorkers)
	case isAuto:
		return fmt.Sprintf("workers are added automatically, so if their number stays at %d, "+
			"use faster storage or increase Config.Workers", s.Pace.Workers)
	case lacksRoom:
		return fmt.Sprintf("set Config.AutoWorkers, and set Config.Prefetch to %d if there is enough memory", 2*neededWorkers)
	}
	return "set Config.AutoWorkers (concurrency is limited by Config.Prefetch and, for a database, by SetMaxOpenConns)"
}

// limitedWorkersAdvice is blockedWorkersAdvice for a measurement that allows at most limit workers. It never suggests
// AutoWorkers, which could exceed the limit.
func (s Stats) limitedWorkersAdvice(limit int) string {
	switch {
	case s.Pace.Room < limit:
		return fmt.Sprintf("set Config.Workers to %d, which is the limit in Options.MaxWorkers, "+
			"and set Config.Prefetch to %[1]d or more if there is enough memory", limit)
	case s.Pace.Workers < limit:
		return fmt.Sprintf("increase Config.Workers to %d, which is the limit in Options.MaxWorkers", limit)
	}
	return fmt.Sprintf("Options.MaxWorkers limits the number of workers to %d, so make each read faster or read more samples at once", limit)
}

// cpuBoundAdvice returns tuning advice for the case in which the workers are CPU-bound.
func (s Stats) cpuBoundAdvice(slowestStage string) string {
	moreWorkers := s.moreCoresAdvice()
	switch {
	case slowestStage == "user code":
		return moreWorkers + ", or precompute the deterministic preprocessing steps"
	case slowestStage == "decode" && s.ImageAdvice() != "":
		return moreWorkers + ", or " + s.ImageAdvice()
	case slowestStage == "decode":
		return moreWorkers + ", or run shardfeed convert once"
	}
	return moreWorkers + ", or read fewer columns (Options.Columns) in larger batches"
}

// moreCoresAdvice suggests how to give CPU-bound workers more processing power.
func (s Stats) moreCoresAdvice() string {
	limit, usableCores := pace.WorkerLimit(s.Pace), cores.RankShare(s.Setup.localRanks)
	neededCores := pace.CoresNeeded(s.Pace)
	if limit > 0 {
		usableCores, neededCores = min(usableCores, limit), min(neededCores, limit)
	}
	moreCores := "more cores"
	if neededCores > 1 {
		moreCores = fmt.Sprintf("at least %d idle cores", neededCores)
	}
	switch {
	case s.Pace.Workers < usableCores && neededCores <= usableCores:
		return fmt.Sprintf("increase Config.Workers to %d", usableCores)
	case limit == 0:
		return "use " + moreCores + " and increase Config.Workers to match"
	case s.Pace.Workers < limit:
		return fmt.Sprintf("use %s and up to %d workers, which is the limit in Options.MaxWorkers", moreCores, limit)
	}
	return fmt.Sprintf("Options.MaxWorkers limits the number of workers to %d, so use a faster machine", limit)
}
