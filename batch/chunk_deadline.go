package batch

import (
	"time"

	"github.com/shardfeed/shardfeed/internal/waiting/timing"
)

// backlogGrace is the total time for which an overdue batch may still wait for the source. ChunkBy cannot see a
// backlog without reading it, so it takes the items that the source yields almost at once.
const backlogGrace = time.Millisecond

// batchDeadline applies Limits.MaxWait to the batch that ChunkBy is filling.
//
// Only time in the source uses up the grace period. Otherwise, a slow Limits.Cost, or a busy machine that delays the
// handover between goroutines, would split a backlog into small batches.
type batchDeadline struct {
	maxWait      time.Duration
	firstReadAt  time.Time     // when the batch's first item was read from the source
	startedAt    time.Time     // when that item entered the batch, which is later if the loop body was running
	timeInSource *timing.Clock // the time that the reader has spent waiting for the source
	graceEnd     time.Duration // the value of timeInSource at which the grace period ends
}

// newBatchDeadline returns the deadline of a batch that is receiving its first item now.
func newBatchDeadline(maxWait time.Duration, firstReadAt time.Time, timeInSource *timing.Clock) batchDeadline {
	return batchDeadline{
		maxWait:      maxWait,
		firstReadAt:  firstReadAt,
		startedAt:    time.Now(),
		timeInSource: timeInSource,
		graceEnd:     timeInSource.Sum() + backlogGrace,
	}
}

// timeLeft returns how much longer the batch waits at least. Call it again after that time, because the grace period
// runs only while the reader waits for the source. The batch must end if the result is not positive.
func (d batchDeadline) timeLeft() time.Duration {
	untilDue := d.maxWait - time.Since(d.firstReadAt)
	graceLeft := d.graceEnd - d.timeInSource.Sum()
	fillTimeLeft := d.maxWait - time.Since(d.startedAt) // filling a batch never takes longer than maxWait
	return min(max(untilDue, graceLeft), fillTimeLeft)
}
