package pipeline

import (
	"time"

	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/loader"
)

// Stats reports how a Pipeline has spent its time. The counters of loader.Stats and the times of
// the stages never decrease, so a monitoring system can compute their rates. Pace contains current values.
type Stats struct {
	// Stats describes the iterations over Epoch and Epochs. Its WaitShare is the fraction of their time spent
	// waiting for data, including the time that Open spent fetching and decoding files. If loader.Map consumes
	// the pipeline, these numbers describe Map instead of your training loop: see loader.Mapper.
	loader.Stats
	// The time that batches spent in each stage, summed over the workers. Files are downloaded and decoded
	// into a cache in the background. That work counts only while a batch waits for it.
	Download  time.Duration // fetching remote files
	Decode    time.Duration // decoding files into the cache, and decoding images
	Images    time.Duration // the part of Decode that is for images
	Gather    time.Duration // copying rows into batches, from memory or the disk
	Transform time.Duration // the program's own code: Config.Transform, Streaming.Transform and Data.Read

	// Pace reports the current number of workers and prefetch depth. It also separates recent waiting from
	// waiting at startup and between epochs.
	Pace loader.Pace

	setup engine.Setup // what the advice depends on, apart from the times
}

// Stats returns the statistics since Open. It may be called at any time.
func (p *Pipeline) Stats() Stats {
	measured := p.engine().Stats()
	s := mirror.To[Stats](measured)
	s.setup = measured.Setup
	return s
}

// Bottleneck returns the stage that the training loop waits for, and advice that explains the cause and how to
// fix it. The stage is "download", "decode", "gather" or "user code". It is "none" if the loop has recently
// waited less than 5% of the time. A wait that is still in progress is included.
func (s Stats) Bottleneck() (stage, advice string) {
	measured := mirror.To[engine.Stats](s)
	measured.Setup = s.setup
	return measured.Bottleneck()
}
