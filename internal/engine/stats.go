package engine

import (
	"sync"
	"time"

	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/waiting/timing"
	"github.com/shardfeed/shardfeed/loader"
)

// Stats mirrors pipeline.Stats, which documents the fields that both have.
type Stats struct {
	loader.Stats
	Download  time.Duration
	Decode    time.Duration
	Images    time.Duration
	Gather    time.Duration
	Transform time.Duration

	Pace loader.Pace

	Setup Setup `json:"-"`
}

// Setup contains the facts about a pipeline that the advice of [Stats.Bottleneck] depends on.
type Setup struct {
	streams    bool // whether the pipeline has streams
	localRanks int  // the number of ranks on this machine
}

// Stats implements pipeline.Pipeline.Stats.
func (p *Pipeline) Stats() Stats {
	s := p.batches.times.stats(p.external.plus(p.loader.Stats()), p.set)
	s.Pace = p.loader.Pace()
	s.Pace.Start += p.batches.times.tables.Sum(timing.Opening) // the wait at startup includes Open
	s.Setup.localRanks = p.cfg.localRanks()
	return s
}

// stageTimes accumulates the time spent in each loading stage.
type stageTimes struct {
	gather, images, transform timing.Clock
	tables                    timing.Meter // the times that the tables report, such as for downloading

	// Some times are estimates. These fields store the last reported values, so that the reports never decrease.
	mu                         sync.Mutex
	cacheDownload, cacheDecode time.Duration // the two parts of the wait for the cache
	copying                    time.Duration // Stats.Gather
}

// stats builds the pipeline's Stats from the timings in t, the loader's statistics, and the timings of any streams in
// set.
func (t *stageTimes) stats(loaderStats loader.Stats, set *view.Set) Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Read the gather clock before the times that are subtracted from it, so that the result is never too high.
	gathering := t.gather.Sum()
	opening := t.tables.Sum(timing.Opening) // how long Open has waited for the cache
	blocked := t.tables.Sum(timing.Blocked) // how long batches have waited for it
	t.splitCacheWait(opening + blocked)

	s := Stats{Stats: loaderStats, Download: t.cacheDownload}
	s.Wait += opening
	s.Images = t.images.Sum()
	s.Decode = t.cacheDecode + s.Images
	// The gather clock includes the waits for the cache and the calls to Data.Read, which belong to other stages.
	customRead := set.CustomReadTime()
	t.copying = max(t.copying, gathering-blocked-customRead)
	s.Gather = t.copying
	s.Transform = t.transform.Sum() + customRead
	s.addStreamTimes(set)
	return s
}

// splitCacheWait estimates how much of the time spent waiting for the disk cache was due to downloading and how much
// to decoding. It stores the results in t.cacheDownload and t.cacheDecode. The caller must hold t.mu.
func (t *stageTimes) splitCacheWait(totalWait time.Duration) {
	downloading := t.tables.Sum(timing.Downloading)
	filling := t.tables.Sum(timing.Filling) // downloading and decoding together
	downloadShare := min(1, float64(downloading)/float64(max(1, filling)))
	estimate := time.Duration(downloadShare * float64(totalWait))
	// Neither part may decrease. If the last report was 3s of download and 5s of decoding, and the total is now 10s,
	// the download must be between 3s and 5s.
	minDownload := t.cacheDownload
	maxDownload := totalWait - t.cacheDecode
	t.cacheDownload = min(max(minDownload, estimate), maxDownload)
	t.cacheDecode = totalWait - t.cacheDownload
}

// addStreamTimes adds to s the time that the streams in set have spent reading and transforming rows.
func (s *Stats) addStreamTimes(set *view.Set) {
	s.Setup.streams = set.HasStreams()
	for _, source := range set.Streams() {
		if !source.Foreign { // the process that runs a foreign transform measures it
			s.Transform += time.Duration(source.Transforming.Load())
		}
		if source.Head().Remote() { // the stream's files are remote
			s.Download += time.Duration(source.Reading.Load())
		} else {
			s.Decode += time.Duration(source.Reading.Load())
		}
	}
}
