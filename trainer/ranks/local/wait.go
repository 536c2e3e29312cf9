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

	pids string // of Ranks
}

// Error returns a text such as "local: all-gather of 8 bytes (call 3): rank 1
// has not arrived within 30s (pid 4711); …".
func (e *TimeoutError) Error() string {
	return fmt.Sprintf("local: %s: %s not arrived within %v%s; "+
		"a rank may be suspended or hung, or the timeout may be too short",
		e.Call, collective.RanksHave(e.Ranks), e.After, e.pids)
}

// Unwrap returns context.DeadlineExceeded.
func (e *TimeoutError) Unwrap() error { return context.DeadlineExceeded }

const (
	// maxSleep limits a sleep. After it a rank checks its timeout.
	maxSleep = 50 * time.Millisecond
	// sendTimeout limits how long a rank sends an error to the others before it
	// returns that error.
	sendTimeout = 4 * maxSleep
	// replyTimeout limits the wait for the reason of a failure, and for the other
	// ranks in Close, if Config.Timeout doesn't.
	replyTimeout = 5 * time.Second
)

// wait arrives at the next round of the barrier and returns once it is
// complete. With force it returns no error: the round completes even if the
// group has failed.
func (g *Group) wait(ctx context.Context, op collective.Op, number uint64, force bool) error {
	round := g.round
	g.barrier.Arrive(g.rank, round, op)
	for waited, spun := time.Duration(0), false; ; {
		wakes := g.backend.Wakes()
		if g.barrier.Complete(round, force) {
			g.backend.Wake()
		}
		complete, broken := g.barrier.State(round)
		expired := g.timeout > 0 && waited >= g.timeout
		switch {
		case complete:
			g.round++
			return nil
		case !spun:
			g.spin(round)
			spun = true
			continue
		case force:
			g.sleep(context.Background(), wakes, maxSleep)
			continue
		case broken:
			return g.reason(op, number)
		case expired && g.barrier.Abort(g.rank, round, barrier.Reason{Call: number, Timeout: g.timeout}):
			return g.failAndSend(g.timeoutError())
		case ctx.Err() != nil && g.barrier.Abort(g.rank, round, barrier.Reason{Call: number}):
			missing, _, _ := g.barrier.Aborted()
			return g.failAndSend(fmt.Errorf("local: stopped waiting for collective operation %v (call %d): %w; "+
				"%s not arrived at this operation%s",
				op, number, context.Cause(ctx), collective.RanksHave(missing), g.pidsOf(missing)))
		}
		waited += g.sleep(ctx, wakes, maxSleep)
	}
}

// spin waits for a round without sleeping, for about as long as it takes to
// wake a thread: usually the others arrive soon. It yields in between, so that
// it takes no time from ranks on the same processor.
func (g *Group) spin(round uint64) {
	const yields, checks = 100, 3000 // 100 to 150 µs on an idle processor
	for range yields {
		for range checks {
			if complete, broken := g.barrier.State(round); complete || broken {
				return
			}
		}
		g.backend.Yield()
	}
}

// sleep waits for a Wake for at most d, and returns for how long it slept. If
// that is much more than maxSleep, the process was stopped, which doesn't
// count.
func (g *Group) sleep(ctx context.Context, wakes uint32, d time.Duration) time.Duration {
	began := time.Now()
	g.backend.Sleep(ctx, wakes, min(d, maxSleep))
	return min(time.Since(began), 2*maxSleep)
}

// failAndSend ends the group because of err, sends err to the others and
// returns it.
func (g *Group) failAndSend(err error) error {
	if g.fail(err) {
		g.sending.Add(1)
		withSendTimeout(func() {
			defer g.sending.Done()
			g.backend.sendFailure(err)
		})
	}
	return err
}

// withSendTimeout runs f and returns after sendTimeout at the latest: f waits for rank 0,
// which may be stopped.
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

// reason returns why the barrier is broken.
func (g *Group) reason(op collective.Op, number uint64) error {
	if err := g.timeoutError(); err != nil {
		return g.failAndSend(err) // the rank that found it may have ended
	}
	if err := g.Err(); err != nil {
		return err
	}
	if left := g.barrier.Left(); left != nil {
		return fmt.Errorf("local: cannot complete collective operation %v (call %d): %s left the group%s",
			op, number, collective.RanksHave(left), g.pidsOf(left))
	}
	// The reason arrives by another way than the barrier's state.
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
			op, number, g.barrier.Breaker())
	}
}

// timeoutError returns the error of all ranks if one of them has waited longer
// than Config.Timeout, and nil otherwise.
func (g *Group) timeoutError() error {
	missing, op, r := g.barrier.Aborted()
	if missing == nil || r.Timeout == 0 {
		return nil
	}
	err := &TimeoutError{Ranks: missing, Call: fmt.Sprintf("%v (call %d)", op, r.Call), After: r.Timeout, pids: g.pidsOf(missing)}
	if slices.Contains(missing, g.rank) {
		return fmt.Errorf("local: the other ranks timed out waiting for this rank: %w", err)
	}
	return err
}

// pidsOf returns a text such as " (pid 4711)" or " (pids 4711, 4713)", and ""
// for goroutines.
func (g *Group) pidsOf(ranks []int) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pids == nil {
		return ""
	}
	var pids []int
	for _, rank := range ranks {
		pids = append(pids, g.pids[rank])
	}
	return " (" + strings.Replace(collective.Ranks(pids), "rank", "pid", 1) + ")"
}
