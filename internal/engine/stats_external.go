package engine

import (
	"sync"

	"github.com/shardfeed/shardfeed/loader"
)

// externalStats accumulates the statistics of the other loaders that have read a pipeline's batches.
type externalStats struct {
	mu    sync.Mutex
	total loader.Stats
}

func (e *externalStats) add(s loader.Stats) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.total = sumLoaderStats(e.total, s)
}

// plus returns the sum of the accumulated statistics and own.
func (e *externalStats) plus(own loader.Stats) loader.Stats {
	e.mu.Lock()
	defer e.mu.Unlock()
	return sumLoaderStats(e.total, own)
}

// sumLoaderStats returns the statistics of two loaders together.
func sumLoaderStats(a, b loader.Stats) loader.Stats {
	steps := a.Steps + b.Steps
	readySum := float64(a.Ready*float64(a.Steps)) + float64(b.Ready*float64(b.Steps)) // Ready is a mean per step
	return loader.Stats{
		Steps:   steps,
		Samples: a.Samples + b.Samples,
		Bytes:   a.Bytes + b.Bytes,
		Fetch:   a.Fetch + b.Fetch,
		Idle:    a.Idle + b.Idle,
		Wait:    a.Wait + b.Wait,
		Work:    a.Work + b.Work,
		Ready:   readySum / float64(max(steps, 1)),
	}
}
