package pipeline

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/timing"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline/internal/imaging"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// Stats says where the time of a Pipeline has gone.
type Stats struct {
	// Stats describes the loops over Epoch and Epochs. Its WaitShare is the share of their time
	// that they waited for data, including the files that Open fetched and decoded.
	loader.Stats
	// The time that batches spent in each stage, summed over the workers. Download and Decode
	// count work in the background only while a batch waits for it.
	Download  time.Duration // fetching remote files
	Decode    time.Duration // decoding files into the cache, and decoding images
	Gather    time.Duration // copying rows into batches, from memory or the disk
	Transform time.Duration // the program's own code: Config.Transform, Streaming.Transform and Data.Read

	streams bool // whether the data has any, which need other advice
}

// Bottleneck returns the stage that the loop waits for, and a sentence that says what would help.
// The stage is "download", "decode", "gather", "user code", or "none" if the loop waited for less
// than 5 % of its time.
func (s Stats) Bottleneck() (stage, advice string) {
	waited := fmt.Sprintf("The loop waited for data %.0f %% of its time", 100*s.WaitShare())
	if s.WaitShare() < 0.05 {
		return "none", waited + ": loading is not the bottleneck."
	}
	switch max(s.Download, s.Decode, s.Gather, s.Transform) {
	case s.Gather:
		stage, advice = "gather", `read fewer Options.Columns, raise Config.BatchSize or Config.Workers, or set Config.Order to "interleaved" if the data is larger than memory`
	case s.Download:
		stage, advice = "download", `set Config.Order to "streaming:auto", and raise SHARDFEED_CACHE_SIZE until the data fits`
	case s.Decode:
		stage, advice = "decode", "raise Config.Workers if cores are idle, run shardfeed convert once, or for photos store smaller ones"+imaging.LibraryAdvice()
	default:
		stage, advice = "user code", "raise Config.Workers if cores are idle, or store the result of the steps that aren't random"
	}
	if s.streams && stage != "user code" {
		advice = "read fewer Options.Columns, or raise Config.Workers or Streaming.Lanes if cores are idle"
	}
	return stage, fmt.Sprintf("%s, mostly for %s: %s.", waited, stage, advice)
}

// stageTimes has the nanoseconds spent in the stages.
type stageTimes struct {
	gather, images, transform atomic.Int64
	below                     timing.Meter // what package shards measures
}

func addSince(sum *atomic.Int64, began time.Time) { sum.Add(int64(time.Since(began))) }

// stats combines the times with those of the loop and of the set's streams.
func (t *stageTimes) stats(loop loader.Stats, set *view.Set) Stats {
	below := &t.below
	opening, blocked := below.Sum(timing.Opening), below.Sum(timing.Blocked)
	// Divide the wait for the cache between Download and Decode, in the ratio of the work that filled it.
	network := min(1, float64(below.Sum(timing.Downloading))/float64(max(1, below.Sum(timing.Filling))))
	s := Stats{Stats: loop, Download: time.Duration(network * float64(opening+blocked))}
	s.Wait += opening
	s.Decode = opening + blocked - s.Download + time.Duration(t.images.Load())
	s.Gather = max(0, time.Duration(t.gather.Load())-blocked)
	s.Transform = time.Duration(t.transform.Load())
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
