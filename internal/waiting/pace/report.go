package pace

import (
	"fmt"
	"time"
)

// Report has the current setting of a loader, and what its loops have measured. Shares go from 0 to 1.
type Report struct {
	Workers, Prefetch int
	Room              int // the greatest Prefetch that the options and the memory allow

	Start   time.Duration // the wait for the first batch
	Stalled time.Duration // the wait for a batch that hasn't come yet
	Gaps    float64       // the share of the time that later loops waited for their first batches

	// These describe the recent steps, which include Stalled.
	Recent    time.Duration // how long they have lasted
	Wait      float64       // the share of that time that the loop waited
	Shortfall float64       // the share that it would have waited with the deepest queue, since the workers are too slow
	Fetch     time.Duration // the mean time for a batch
	Computing float64       // the share of the workers' time that they needed a core

	hidesDemand bool // whether Computing lacks the time in which workers queue for a core
}

// Cause says why a loop waits.
type Cause string

// The causes. Each completes "Training waited for data ..., because".
const (
	None        Cause = ""
	Gaps        Cause = "each epoch starts with an empty prefetch queue"
	SlowSamples Cause = "slow samples block the prefetch queue while other workers are idle"
	Waiting     Cause = "data loading is I/O-bound"
	Computing   Cause = "data loading is CPU-bound"
)

// Diagnose returns the main cause of the wait, and a sentence that describes it, without a final period.
func Diagnose(r Report) (Cause, string) {
	text := fmt.Sprintf("Training waited for data %.0f%% of the time in recent steps "+
		"(over the whole run, %.0f%% between epochs and %.1f s at startup)",
		100*r.Wait, 100*r.Gaps, r.Start.Seconds())
	cause := Computing
	switch {
	case r.Wait+r.Gaps < 0.05:
		return None, text + ": data loading is not the bottleneck"
	case r.Gaps > r.Wait && min(r.Shortfall, r.Wait) < r.Gaps/2:
		cause = Gaps
	case r.Shortfall < r.Wait/2 && r.Fetch > time.Millisecond: // with quicker batches, the wait is the time to hand them over
		cause = SlowSamples
	case r.Computing < 0.5 && r.hidesDemand:
		return Waiting, text + ", because of an unknown cause " +
			"(this system does not report whether workers are waiting for I/O or for a CPU)"
	case r.Computing < 0.5:
		cause = Waiting
	}
	return cause, text + ", because " + string(cause)
}
