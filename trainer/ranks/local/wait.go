package local

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/trainer/internal/collective"
	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/barrier"
)

// TimeoutError reports that some ranks waited for others longer than
// Config.Timeout. All ranks receive it, including the late ones. It wraps
// context.DeadlineExceeded.
type TimeoutError struct {
	Ranks []int         // the late ranks, ascending
	Call  string        // the call that timed out, such as "all-gather of 8 bytes (call 3)"
	After time.Duration // Config.Timeout

	pids string // process IDs of the late ranks, formatted for the message
}

// Error returns a message such as "local: all-gather of 8 bytes (call 3): rank 1 has not arrived within 30s (pid
// 4711); …".
func (e *TimeoutError) Error() string {
	return fmt.Sprintf("local: %s: %s not arrived within %v%s; "+
		"a rank may be suspended or hung, or the timeout may be too short",
		e.Call, collective.FormatRanksWithVerb(e.Ranks), e.After, e.pids)
}

// Unwrap returns context.DeadlineExceeded.
func (e *TimeoutError) Unwrap() error { return context.DeadlineExceeded }

const (
	// maxSleep is the longest that a waiting rank sleeps before it checks for a timeout.
	maxSleep = 50 * time.Millisecond
	// maxSpin limits busy-waiting on a busy machine, where each yield can take several time slices.
	maxSpin = time.Millisecond
	// sendTimeout is how long a rank waits for its error to reach the other ranks before returning it to the caller.
	sendTimeout = 4 * maxSleep
	// replyTimeout is the longest that a rank waits to learn the cause of a failure. It is also the default for how
	// long Close waits for the other ranks.
	replyTimeout = 5 * time.Second
)

// waitAtBarrier announces op at the barrier and blocks until all ranks have arrived. seq is the call's sequence
// number, for error messages. If force is set, it keeps waiting even if the group has failed, and never returns an
// error.
func (g *Group) waitAtBarrier(ctx context.Context, op collective.Op, seq uint64, force bool) error {
	round := g.round
	g.barrier.Arrive(g.rank, round, op)
	var waited stopwatch
	for spun := false; ; {
		wakeCount := g.backend.WakeCount()
		if g.barrier.TryComplete(round, force) {
			g.backend.Wake()
		}
		complete, broken := g.barrier.State(round)
		expired := g.timeout > 0 && waited.elapsed >= g.timeout
		switch {
		case complete:
			g.round++
			return nil
		case !spun:
			g.spin(round, &waited)
			spun = true
			continue
		case force:
			g.backend.Sleep(context.Background(), wakeCount, maxSleep)
			continue
		case broken:
			return g.brokenBarrierError(op, seq)
		case expired && g.barrier.Abort(g.rank, round, barrier.Reason{Call: seq, Timeout: g.timeout}):
			return g.failAndNotify(g.timeoutError())
		case ctx.Err() != nil && g.barrier.Abort(g.rank, round, barrier.Reason{Call: seq}):
			missing, _, _ := g.barrier.AbortDetails()
			return g.failAndNotify(fmt.Errorf("local: stopped waiting for collective operation %v (call %d): %w; "+
				"%s not arrived at this operation%s",
				op, seq, context.Cause(ctx), collective.FormatRanksWithVerb(missing), g.formatPIDs(missing)))
		}
		g.backend.Sleep(ctx, wakeCount, maxSleep)
		waited.update(g.timeout)
	}
}

// spin busy-waits for the given barrier round, because the other ranks usually arrive soon. It gives up after roughly
// the time needed to wake a sleeping thread, and yields regularly so that it does not starve ranks on the same CPU.
// It starts waited before the first yield, so that the shortest waits never read the clock.
func (g *Group) spin(round uint64, waited *stopwatch) {
	const yields, checks = 100, 3000 // 100 to 150 µs on an idle processor
	for range yields {
		for range checks {
			if complete, broken := g.barrier.State(round); complete || broken {
				return
			}
		}
		if waited.update(g.timeout); waited.elapsed >= maxSpin {
			return
		}
		g.backend.Yield()
	}
}

// stopwatch measures how long a rank has waited. The first call to update starts it.
type stopwatch struct {
	started time.Time
	skipped time.Duration // time since started that does not count
	elapsed time.Duration // time that counts toward the timeout, as of the last update
}

// update adds the time since the previous update to s.elapsed. A rank cannot tell whether it was suspended or waiting
// for a processor, so a gap counts up to a limit. The limit covers the delays of a busy machine, but leaves most of
// the timeout to ranks that were suspended together.
func (s *stopwatch) update(timeout time.Duration) {
	if s.started.IsZero() {
		s.started = time.Now()
		return
	}
	gap := time.Since(s.started) - s.skipped - s.elapsed
	counted := min(gap, max(timeout/4, 2*maxSleep), time.Second)
	s.elapsed += counted
	s.skipped += gap - counted
}

// failAndNotify marks the group as failed and, if err is its first error, notifies the other ranks. It returns err.
func (g *Group) failAndNotify(err error) error {
	if g.fail(err) {
		g.pendingSends.Add(1)
		withSendTimeout(func() {
			defer g.pendingSends.Done()
			g.backend.sendFailure(err)
		})
	}
	return err
}

// withSendTimeout runs f in a goroutine and waits at most sendTimeout for it. It is used for calls that wait for rank
// 0, which may be suspended.
func withSendTimeout(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(sendTimeout):
	}
}

// brokenBarrierError determines why the barrier was broken, and returns the error to report for op, whose sequence
// number is seq.
func (g *Group) brokenBarrierError(op collective.Op, seq uint64) error {
	if err := g.timeoutError(); err != nil {
		return g.failAndNotify(err) // the rank that detected the timeout may have exited
	}
	if err := g.Err(); err != nil {
		return err
	}
	if left := g.barrier.DepartedRanks(); left != nil {
		return fmt.Errorf("local: cannot complete collective operation %v (call %d): %s left the group%s",
			op, seq, collective.FormatRanksWithVerb(left), g.formatPIDs(left))
	}
	// The cause is sent separately from the barrier's state, so it may not have arrived yet.
	timeout := replyTimeout
	if g.timeout > 0 {
		timeout = min(g.timeout, replyTimeout)
	}
	select {
	case <-g.queue.Failed():
		return g.Err()
	case <-time.After(timeout):
		return fmt.Errorf("local: collective operation %v (call %d) was aborted by rank %d; "+
			"check that rank's output for the cause, which rank 0 did not forward in time",
			op, seq, g.barrier.BrokenBy())
	}
}

// timeoutError returns a timeout error if any rank aborted the barrier because Config.Timeout expired, and nil
// otherwise.
func (g *Group) timeoutError() error {
	missing, op, r := g.barrier.AbortDetails()
	if missing == nil || r.Timeout == 0 {
		return nil
	}
	err := &TimeoutError{Ranks: missing, Call: fmt.Sprintf("%v (call %d)", op, r.Call), After: r.Timeout, pids: g.formatPIDs(missing)}
	if slices.Contains(missing, g.rank) {
		return fmt.Errorf("local: the other ranks timed out waiting for this rank: %w", err)
	}
	return err
}

// formatPIDs formats the process IDs of ranks as a message suffix, such as " (pid 4711)" or " (pids 4711, 4713)". It
// returns "" if the ranks are goroutines.
func (g *Group) formatPIDs(ranks []int) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pids == nil {
		return ""
	}
	var pids []int
	for _, rank := range ranks {
		pids = append(pids, g.pids[rank])
	}
	return " (" + strings.Replace(collective.FormatRanks(pids), "rank", "pid", 1) + ")"
}
