package pipeline

import (
	"fmt"
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/platform/cores"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// Stats reports how a Pipeline has spent its time. The counters of loader.Stats and the times of
// the stages never decrease, so a monitoring system can compute their rates. Pace has current values.
type Stats struct {
	// Stats describes the iterations over Epoch and Epochs. Its WaitShare is the fraction of their time spent
	// waiting for data, including the time that Open spent fetching and decoding files. If loader.Map consumes
	// the pipeline, these numbers describe Map instead of your training loop: see loader.Mapper.
	loader.Stats
	// The time that batches spent in each stage, summed over the workers. Download and Decode
	// count work in the background only while a batch waits for it.
	Download  time.Duration // fetching remote files
	Decode    time.Duration // decoding files into the cache, and decoding images
	Images    time.Duration // the part of Decode that is for images
	Gather    time.Duration // copying rows into batches, from memory or the disk
	Transform time.Duration // the program's own code: Config.Transform, Streaming.Transform and Data.Read

	// Pace reports the current number of workers and prefetch depth. It also separates recent waiting from
	// waiting at startup and between epochs.
	Pace loader.Pace

	streams, auto bool // whether the pipeline has streams, and whether Config.AutoWorkers is set
	localRanks    int
}

// Bottleneck returns the stage that the training loop waits for, and advice that explains the cause and how to
// fix it. The stage is "download", "decode", "gather" or "user code". It is "none" if the loop has recently
// waited less than 5% of the time. A wait that is still in progress is included.
func (s Stats) Bottleneck() (stage, advice string) {
	// The diagnosis uses the recent measurements in s.Pace. If there are too few, fill it in from the totals since
	// Open. s is a copy, so the caller does not see these changes.
	tooFewRecentSteps := s.Pace.Recent == 0 || s.Steps <= s.Pace.Workers
	noWaitBetweenEpochs := s.Pace.Gaps == 0 // Diagnose adds such waits itself, so the totals would count them twice
	if tooFewRecentSteps && noWaitBetweenEpochs {
		// A loader that was built with LoaderConfig reports its current wait in Pace, but not in s.Wait.
		s.Wait = max(s.Wait, s.Pace.Stalled)
		s.Pace.Wait = s.WaitShare()
		s.Pace.Shortfall = s.Pace.Wait // attribute the whole wait to low throughput, not to occasional slow samples
	}
	if s.streams { // streams work in their own goroutines, so the workers' fetch time is meaningless
		s.Pace.Fetch = 0
	}
	cause, diagnosis := pace.Diagnose(s.Pace)
	if cause == pace.None {
		return "none", diagnosis + "."
	}
	stage = s.slowestStage()
	return stage, fmt.Sprintf("%s; %s. The slowest loading stage is %s.", diagnosis, s.adviceFor(cause, stage), stage)
}

// slowestStage returns the name of the stage that has taken the most time.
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

// manyRows is the number of concurrent row reads beyond which more workers do not speed up a file system.
const manyRows = 32

// adviceFor returns advice on which options to change, given the cause of the waiting and the slowest stage.
// The causes are:
//
//   - pace.Gaps: the training loop waits between epochs.
//   - pace.SlowSamples: occasional slow samples empty the prefetch queue.
//   - pace.Waiting: the workers are blocked, usually on I/O.
//
// Any other cause is treated as a shortage of CPU time.
func (s Stats) adviceFor(cause pace.Cause, stage string) string {
	// Estimate the workers that would eliminate the wait: if the loop waits half of the time, twice as many.
	neededWorkers := int(min(pace.MostWorkers, float64(max(1, s.Pace.Workers))/(1-s.Pace.Wait)))
	// The rows in flight are Workers * Samples/Steps. Both sides are multiplied by Steps to avoid the division.
	manyRowsInFlight := s.Pace.Workers*s.Samples >= manyRows*max(1, s.Steps)
	switch {
	case cause == pace.Gaps:
		return "iterate with Epochs, which prefetches across epoch boundaries"
	case stage == "download" && !s.streams:
		return `increase SHARDFEED_CACHE_SIZE until the dataset fits in the cache, ` +
			`and make sure that Config.Order is "streaming:auto"`
	case cause == pace.SlowSamples && s.Pace.Prefetch >= pace.MostAhead*s.Pace.Workers:
		return "the prefetch queue is large, but starts empty in each loop, so iterate with Epochs or speed up the slowest samples"
	case cause == pace.SlowSamples:
		return fmt.Sprintf("set Config.Prefetch to %d if there is enough memory",
			min(maxPrefetch, 4*max(s.Pace.Prefetch, 2*s.Pace.Workers)))
	case cause == pace.Waiting && s.streams:
		return "increase Config.Workers and Streaming.Lanes"
	case cause == pace.Waiting && stage == "gather" && manyRowsInFlight:
		return "rows are already read in parallel, so copy the data to a faster disk or file system"
	case cause == pace.Waiting && s.Pace.Room < neededWorkers: // the prefetch depth does not allow that many workers
		return fmt.Sprintf("set Config.AutoWorkers, and set Config.Prefetch to %d if there is enough memory", 2*neededWorkers)
	case cause == pace.Waiting && s.auto:
		return fmt.Sprintf("workers are added automatically, so if their number stays at %d, "+
			"use faster storage or increase Config.Workers", s.Pace.Workers)
	case cause == pace.Waiting:
		return "set Config.AutoWorkers (concurrency is limited by Config.Prefetch and, for a database, by SetMaxOpenConns)"
	}
	moreWorkers := "use more cores and increase Config.Workers to match"
	if rankCores := cores.OfRank(s.localRanks); s.Pace.Workers < rankCores {
		moreWorkers = fmt.Sprintf("increase Config.Workers to %d", rankCores)
	}
	switch {
	case stage == "user code":
		return moreWorkers + ", or precompute the deterministic preprocessing steps"
	case stage == "decode" && s.ImageAdvice() != "":
		return moreWorkers + ", or " + s.ImageAdvice()
	case stage == "decode":
		return moreWorkers + ", or run shardfeed convert once"
	}
	return moreWorkers + ", or read fewer columns (Options.Columns) in larger batches"
}

// Stats returns the statistics since Open. It may be called at any time.
func (p *Pipeline) Stats() Stats {
	s := p.batches.times.stats(p.loader.Stats(), p.set)
	s.Pace = p.loader.Pace()
	s.Pace.Start += p.batches.times.below.Sum(timing.Opening)
	s.localRanks = p.cfg.localRanks()
	s.auto = p.cfg.AutoWorkers
	return s
}

// stageTimes has the time spent in the stages.
type stageTimes struct {
	gather, images, transform timing.Clock
	below                     timing.Meter // the times that the tables report, such as for downloading

	// Some times are estimates. These fields store the last reported values, so that the reports never decrease.
	mu                         sync.Mutex
	cacheDownload, cacheDecode time.Duration // the two parts of the wait for the cache
	copying                    time.Duration // Stats.Gather
}

// stats combines the times with those of the loop and of the set's streams.
func (t *stageTimes) stats(loop loader.Stats, set *view.Set) Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	gathering := t.gather.Sum() // read before the times that are subtracted from it, so the result is never too high
	tables := &t.below
	opening := tables.Sum(timing.Opening) // how long Open has waited for the cache
	blocked := tables.Sum(timing.Blocked) // how long batches have waited for it
	// Divide these waits between Download and Decode, in the ratio of the work that filled the cache. Filling is the
	// time for all of that work, and Downloading is the part of it that was spent on the network.
	downloadShare := min(1, float64(tables.Sum(timing.Downloading))/float64(max(1, tables.Sum(timing.Filling))))
	cacheWait := opening + blocked
	estimate := time.Duration(downloadShare * float64(cacheWait))
	// Neither part may decrease. If the last report was 3s of download and 5s of decoding, and the total is now 10s,
	// the download must be between 3s and 5s.
	minDownload := t.cacheDownload
	maxDownload := cacheWait - t.cacheDecode
	t.cacheDownload = min(max(minDownload, estimate), maxDownload)
	t.cacheDecode = cacheWait - t.cacheDownload

	s := Stats{Stats: loop, Download: t.cacheDownload}
	s.Wait += opening
	s.Images = t.images.Sum()
	s.Decode = t.cacheDecode + s.Images
	// The gather clock includes the waits for the cache and the calls to Data.Read, which belong to other stages.
	customRead := set.OwnTime()
	t.copying = max(t.copying, gathering-blocked-customRead)
	s.Gather = t.copying
	s.Transform = t.transform.Sum() + customRead
	s.streams = set.HasStreams()
	for _, stream := range set.Streams() {
		if !stream.Foreign { // the process that runs a foreign transform measures it
			s.Transform += time.Duration(stream.Transforming.Load())
		}
		if stream.Head().Remote() { // the stream's files are remote
			s.Download += time.Duration(stream.Reading.Load())
		} else {
			s.Decode += time.Duration(stream.Reading.Load())
		}
	}
	return s
}
