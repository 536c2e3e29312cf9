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
	// Stats describes the loops over Epoch and Epochs. Its WaitShare is the share of their time
	// that they waited for data, including the files that Open fetched and decoded.
	// If loader.Map ranges over the pipeline, they describe Map's loop and not yours: see loader.Mapper.
	loader.Stats
	// The time that batches spent in each stage, summed over the workers. Download and Decode
	// count work in the background only while a batch waits for it.
	Download  time.Duration // fetching remote files
	Decode    time.Duration // decoding files into the cache, and decoding images
	Images    time.Duration // the part of Decode that is for images
	Gather    time.Duration // copying rows into batches, from memory or the disk
	Transform time.Duration // the program's own code: Config.Transform, Streaming.Transform and Data.Read

	// Pace has the current workers and depth, and tells the recent wait from that at the start and between epochs.
	Pace loader.Pace

	streams, auto bool // what the pipeline has, which decides the advice
	localRanks    int
}

// Bottleneck returns the stage that the loop waits for, and a sentence that names the measured cause
// and what would help. The stage is "download", "decode", "gather", "user code", or "none" if the loop has
// lately waited for less than 5 % of its time. A batch that is still awaited counts.
func (s Stats) Bottleneck() (stage, advice string) {
	if s.Pace.Gaps == 0 && (s.Pace.Recent == 0 || s.Steps <= s.Pace.Workers) { // only the sums tell
		// A loader that was built with LoaderConfig reports its current wait in Pace, but not in s.Wait.
		s.Wait = max(s.Wait, s.Pace.Stalled)
		s.Pace.Wait = s.WaitShare()
		s.Pace.Shortfall = s.Pace.Wait
	}
	if s.streams { // their lanes do the work, so the loader's workers may idle for any reason
		s.Pace.Fetch = 0
	}
	cause, text := pace.Diagnose(s.Pace)
	if cause == pace.None {
		return "none", text + "."
	}
	switch max(s.Download, s.Decode, s.Gather, s.Transform) {
	case s.Gather:
		stage = "gather"
	case s.Download:
		stage = "download"
	case s.Decode:
		stage = "decode"
	default:
		stage = "user code"
	}
	return stage, fmt.Sprintf("%s; %s. The slowest loading stage is %s.", text, s.cure(cause, stage), stage)
}

// manyRows is the number of rows in flight from which more workers get no more from a mount.
const manyRows = 32

// cure names the options that remove a cause.
func (s Stats) cure(cause pace.Cause, stage string) string {
	needed := int(min(pace.MostWorkers, float64(max(1, s.Pace.Workers))/(1-s.Pace.Wait))) // workers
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
	case cause == pace.Waiting && stage == "gather" && s.Pace.Workers*s.Samples >= manyRows*max(1, s.Steps):
		return "rows are already read in parallel, so copy the data to a faster disk or file system"
	case cause == pace.Waiting && s.Pace.Room < needed:
		return fmt.Sprintf("set Config.AutoWorkers, and set Config.Prefetch to %d if there is enough memory", 2*needed)
	case cause == pace.Waiting && s.auto:
		return fmt.Sprintf("workers are added automatically, so if their number stays at %d, "+
			"use faster storage or increase Config.Workers", s.Pace.Workers)
	case cause == pace.Waiting:
		return "set Config.AutoWorkers (concurrency is limited by Config.Prefetch and, for a database, by SetMaxOpenConns)"
	}
	more := "use more cores and increase Config.Workers to match"
	if share := cores.OfRank(s.localRanks); s.Pace.Workers < share {
		more = fmt.Sprintf("increase Config.Workers to %d", share)
	}
	switch {
	case stage == "user code":
		return more + ", or precompute the deterministic preprocessing steps"
	case stage == "decode" && s.ImageAdvice() != "":
		return more + ", or " + s.ImageAdvice()
	case stage == "decode":
		return more + ", or run shardfeed convert once"
	}
	return more + ", or read fewer columns (Options.Columns) in larger batches"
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
	below                     timing.Meter // what package shards measures

	// Some times are estimates, which could fall. These fields have what was last reported, so that they don't.
	mu                         sync.Mutex
	cacheDownload, cacheDecode time.Duration // the two parts of the wait for the cache
	copying                    time.Duration // Stats.Gather
}

// stats combines the times with those of the loop and of the set's streams.
func (t *stageTimes) stats(loop loader.Stats, set *view.Set) Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	gathering := t.gather.Sum() // before the times that it contains, so that their difference is never too high
	below := &t.below
	opening, blocked := below.Sum(timing.Opening), below.Sum(timing.Blocked)
	// Divide the wait for the cache between Download and Decode, in the ratio of the work that filled it.
	network := min(1, float64(below.Sum(timing.Downloading))/float64(max(1, below.Sum(timing.Filling))))
	forCache := opening + blocked
	t.cacheDownload = min(max(t.cacheDownload, time.Duration(network*float64(forCache))), forCache-t.cacheDecode)
	t.cacheDecode = forCache - t.cacheDownload
	s := Stats{Stats: loop, Download: t.cacheDownload}
	s.Wait += opening
	s.Images = t.images.Sum()
	s.Decode = t.cacheDecode + s.Images
	own := set.OwnTime() // gathering calls Data.Read
	t.copying = max(t.copying, gathering-blocked-own)
	s.Gather = t.copying
	s.Transform = t.transform.Sum() + own
	s.streams = set.HasStreams()
	for _, stream := range set.Streams() {
		if !stream.Foreign { // the process that runs a foreign transform measures it
			s.Transform += time.Duration(stream.Transforming.Load())
		}
		if stream.Head().Remote() {
			s.Download += time.Duration(stream.Reading.Load())
		} else {
			s.Decode += time.Duration(stream.Reading.Load())
		}
	}
	return s
}
