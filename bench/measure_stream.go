package bench

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/pipeline"
)

// readStream runs one timed trial on a streaming pipeline, and stores the results in t. It always starts at step 0,
// because starting later would require transforming all earlier rows again.
//
// A stream's lanes (parallel file readers) produce many rows at a time and tend to finish together, so batches arrive
// in bursts. Timing starts and stops at the end of a burst, or at any batch once there are no more long waits. Each
// burst is thus counted together with the wait that preceded it. This matters because bursts vary in size: if one
// lane is scheduled late, the consumer waits twice as long, and then receives twice as many batches.
//
// The first burst is excluded, because its wait includes startup. If training steps are simulated, the second burst
// is excluded too: prefetching has only just begun, so the consumer waits even if the lanes are fast enough.
func (m *measurement[T]) readStream(ctx context.Context, p subject[T], t *trial) error {
	var began, burstStart time.Time
	var longestWait, cpuBefore time.Duration
	var before pipeline.Stats
	bursts, warmUpBursts := 0, 1
	if t.stepTime > 0 {
		warmUpBursts = 2
	}
	requestedAt := time.Now()
	for _, err := range p.Epochs(ctx, 0, 0, math.MaxInt) {
		if err != nil {
			return err
		}
		now := time.Now()
		wait := now.Sub(requestedAt)
		longestWait = max(longestWait, wait)
		beginsBurst := wait >= longestWait/2
		if beginsBurst {
			burstStart = now
			bursts++
		}
		isBoundary := (beginsBurst && bursts > warmUpBursts) || now.Sub(burstStart) > 2*longestWait
		// The end of a burst is detected only by the wait that follows it, so use the time from before that wait.
		switch {
		case isBoundary && began.IsZero():
			began = requestedAt
			before, cpuBefore = p.Stats(), pace.CPUTime()
			t.targetStepTime, t.actualStepTime = 0, 0
		case isBoundary && requestedAt.Sub(began) > m.Time/trialDivisor:
			t.elapsed = requestedAt.Sub(began)
			t.stats = addStats(p.Stats(), before, -1)
			t.stats.Wait = t.elapsed - t.stats.Work // includes the first wait, but not the last
			t.cpu = cmp.Or(m.streamCPU, cpuUsage{pace.CPUTime() - cpuBefore, t.batches})
			return nil
		}
		if !began.IsZero() {
			t.addWait(wait)
		}
		t.simulateStep(ctx)
		requestedAt = time.Now()
	}
	return errNoMoreBatches
}
