package loader

import (
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
)

// Stats describes all loops over a Loader or a Mapper so far. Every field except Ready
// is a counter that never decreases, so a monitoring system can compute its rate.
type Stats struct {
	// Steps is the number of batches delivered.
	Steps int
	// Samples is the number of samples in these batches, without padding. A Mapper
	// counts them if its results have a method Rows() int, as *batch.Batch and batch.Of do.
	Samples int
	// Bytes is the size of these batches, if T has a method Bytes() int.
	Bytes int64
	// Fetch is the time spent in fetches, summed over the workers.
	Fetch time.Duration
	// Idle is the time that workers waited for a step to fetch, summed.
	Idle time.Duration
	// Wait is the time that loops waited for a batch. It includes waits that are
	// still in progress, and those that ended with a cancellation or an error.
	Wait time.Duration
	// Work is the time spent in the bodies of loops.
	Work time.Duration
	// Ready is the mean number of fetched batches that were waiting when a loop
	// asked for the next. If it is near Prefetch, the body is slower than the
	// fetches; if it is near 0, the fetches are slower.
	Ready float64
}

// WaitShare returns the fraction of time that the training loop spent waiting for data, Wait/(Wait+Work). It returns 0
// if no time has been recorded.
func (s Stats) WaitShare() float64 {
	if s.Wait+s.Work == 0 {
		return 0
	}
	return float64(s.Wait) / float64(s.Wait+s.Work)
}

// Stats returns the current statistics. It may be called at any time. A fetch
// or a loop body is only counted once it has finished.
func (l *Loader[T]) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.totals
	s.Ready = l.readySum / float64(max(s.Steps, 1))
	for _, waitStart := range l.waitingSince { // add the waits that are still in progress
		s.Wait += time.Since(waitStart)
	}
	return s
}

// Pace reports a Loader's current Workers and Prefetch, and breaks down the time spent waiting for data:
//
//   - Start is the time until the very first batch.
//   - Gaps is the fraction of time that later loops spent waiting for their first batch.
//   - Wait is the fraction of time spent waiting in recent steps.
//   - Stalled is how long the current wait has lasted.
type Pace = pace.Report

// Pace returns the current prefetch settings and wait times. It may be called at any time, but is slower than Stats.
func (l *Loader[T]) Pace() Pace { return l.cfg.pacer.Report() }

// The remaining methods update the statistics.

// recordFetch adds a worker's idle time and fetch time for one batch to the loader's statistics.
func (l *Loader[T]) recordFetch(idle, fetch time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.totals.Idle += idle
	l.totals.Fetch += fetch
}

// beginWait records that an iteration has been waiting for a batch since waitStart, so that Stats can include the wait
// while it is still in progress.
func (l *Loader[T]) beginWait(it *iteration[T], waitStart time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waitingSince[it] = waitStart
}

// endWait adds the time that an iteration has waited since waitStart to the statistics and returns that duration. The
// caller must hold l.mu: reading the clock under the lock ensures that Stats.Wait never decreases.
func (l *Loader[T]) endWait(it *iteration[T], waitStart time.Time) time.Duration {
	wait := time.Since(waitStart)
	delete(l.waitingSince, it)
	l.totals.Wait += wait
	return wait
}

// endWaitWithoutBatch adds an iteration's wait in progress, if any, to the statistics. It is called when the wait ends
// with an error or the end of the data instead of a batch.
func (l *Loader[T]) endWaitWithoutBatch(it *iteration[T]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if waitStart, ok := l.waitingSince[it]; ok {
		l.endWait(it, waitStart)
	}
}

// recordDelivery updates the statistics when a fetched batch is handed to the training loop, and returns the time
// waited since waitStart. queueLength is the number of prefetched batches that were ready when this one was requested.
func (l *Loader[T]) recordDelivery(it *iteration[T], waitStart time.Time, rows int, fetched any, queueLength int64) time.Duration {
	bytes := sizeInBytes(fetched)
	if b, ok := fetched.(*batch.Batch); ok && b != nil && b.Samples != nil {
		rows = b.Rows() // the fetch may have dropped bad samples
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.totals.Steps++
	l.totals.Samples += rows
	l.totals.Bytes += int64(bytes)
	l.readySum += float64(queueLength)
	return l.endWait(it, waitStart)
}

// recordWork adds the time that the training loop spent processing one batch to the statistics.
func (l *Loader[T]) recordWork(work time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.totals.Work += work
}
