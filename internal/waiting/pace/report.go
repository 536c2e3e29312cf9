package pace

import (
	"fmt"
	"time"
)

// Report holds a loader's current settings and measurements. Fractions range from 0 to 1.
type Report struct {
	Workers, Prefetch int
	Room              int // maximum Prefetch that the options and the memory budget allow

	Start   time.Duration // time spent waiting for the first batch
	Stalled time.Duration // duration of the wait that is currently in progress, if any
	Gaps    float64       // fraction of time spent waiting for the first batch of later iterations

	// The following fields describe the recent steps, including the wait in progress.
	Recent    time.Duration // total duration of the recent steps
	Wait      float64       // fraction of that time spent waiting for data
	Shortfall float64       // fraction that would be spent waiting even with the deepest prefetch queue
	Fetch     time.Duration // mean time to produce one batch
	Computing float64       // fraction of the time in fetches that was spent running or waiting for a core

	hidesDemand bool // whether Computing omits the time spent waiting for a core
	autoWorkers bool // Settings.Auto
	workerLimit int  // the most workers that advice may suggest, or 0 for no limit
	coresNeeded int  // the cores that would keep up with the training loop, or 0 if unknown
}

// The next five functions are not methods, because package loader exports Report and its methods.

// HasAutoWorkers reports whether the loader that r describes adds workers automatically.
func HasAutoWorkers(r Report) bool { return r.autoWorkers }

// WorkerLimit returns the most workers that advice about r may suggest, or 0 if there is no limit.
func WorkerLimit(r Report) int { return r.workerLimit }

// WithWorkerLimit returns a copy of r whose WorkerLimit is limit.
func WithWorkerLimit(r Report, limit int) Report {
	r.workerLimit = limit
	return r
}

// CoresNeeded returns the number of cores that would keep up with the training loop, or 0 if it was not measured.
func CoresNeeded(r Report) int { return r.coresNeeded }

// WithCoresNeeded returns a copy of r whose CoresNeeded is cores.
func WithCoresNeeded(r Report, cores int) Report {
	r.coresNeeded = cores
	return r
}

// Cause describes why the training loop waits for data.
type Cause string

// The causes. Each completes "Training waited for data ..., because".
const (
	None        Cause = ""
	Gaps        Cause = "each epoch starts with an empty prefetch queue"
	SlowSamples Cause = "slow samples block the prefetch queue while other workers are idle"
	Waiting     Cause = "data loading is I/O-bound"
	Computing   Cause = "data loading is CPU-bound"
	Overhead    Cause = "batches load so quickly that the loader's overhead per batch dominates"
)

// Diagnose returns the main cause of the wait, and a sentence that describes it, without a final period.
func Diagnose(r Report) (Cause, string) {
	text := fmt.Sprintf("Training waited for data %.0f%% of the time in recent steps "+
		"(over the whole run, %.0f%% between epochs and %.1f s at startup)",
		100*r.Wait, 100*r.Gaps, r.Start.Seconds())
	workersKeepUp := r.Shortfall < r.Wait/2
	cause := Computing
	switch {
	case r.Wait+r.Gaps < 0.05:
		return None, text + ": data loading is not the bottleneck"
	case r.Gaps > r.Wait && min(r.Shortfall, r.Wait) < r.Gaps/2:
		cause = Gaps
	case workersKeepUp && r.Fetch > time.Millisecond: // With faster batches, the wait is just handoff overhead.
		cause = SlowSamples
	case r.Computing < 0.5 && r.hidesDemand:
		return Waiting, text + ", because of an unknown cause " +
			"(this system does not report whether workers are waiting for I/O or for a CPU)"
	case r.Computing < 0.5:
		cause = Waiting
	case workersKeepUp && isQuick(r.Fetch):
		cause = Overhead
	}
	return cause, text + ", because " + string(cause)
}

// isQuick reports whether a mean fetch time is known, and less than Quick.
func isQuick(fetch time.Duration) bool { return fetch > 0 && fetch < Quick }
