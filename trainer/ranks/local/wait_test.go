package local

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// busyBackend simulates a busy machine, on which a rank that yields or sleeps must wait for a processor afterwards.
type busyBackend struct {
	backend
	delay time.Duration
}

func (b busyBackend) Yield() { time.Sleep(b.delay) }

func (b busyBackend) Sleep(ctx context.Context, wakeCount uint32, d time.Duration) {
	b.backend.Sleep(ctx, wakeCount, d)
	time.Sleep(b.delay)
}

// newBusyRank returns rank 0 of a group whose other rank makes no calls.
func newBusyRank(timeout, delay time.Duration) *Group {
	g := newSharedState(2, timeout).groups[0]
	g.backend = busyBackend{g.backend, delay}
	return g
}

// However slowly a rank is scheduled, it notices a timeout or a cancellation the next time that it runs.
func TestWaitsEndOnTimeOnBusyMachine(t *testing.T) {
	const limit = 2 * time.Second
	allGather := func(ctx context.Context, g *Group) error {
		_, err := g.AllGather(ctx, nil)
		return err
	}
	for name, wait := range map[string]func(delay time.Duration) error{
		"timeout": func(delay time.Duration) error { return allGather(context.Background(), newBusyRank(limit, delay)) },
		"context": func(delay time.Duration) error {
			ctx, cancel := context.WithTimeout(context.Background(), limit)
			defer cancel()
			return allGather(ctx, newBusyRank(0, delay))
		},
		"close": func(delay time.Duration) error { return newBusyRank(limit, delay).waitForDepartures() },
	} {
		for _, delay := range []time.Duration{0, 10 * time.Millisecond, 80 * time.Millisecond, 400 * time.Millisecond} {
			t.Run(name+"/"+delay.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					began := time.Now()
					if err := wait(delay); !errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("got error %v, want %v", err, context.DeadlineExceeded)
					}
					if took, latest := time.Since(began), limit+maxSleep+delay; took < limit || took > latest {
						t.Errorf("the wait ended after %v, want %v to %v", took, limit, latest)
					}
				})
			})
		}
	}
}

func TestStopwatchLimitsTimeSpentSuspended(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{
		200 * time.Millisecond: 2 * maxSleep,
		2 * time.Second:        500 * time.Millisecond,
		time.Minute:            time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			var watch stopwatch
			watch.update(timeout)
			time.Sleep(time.Hour)
			if watch.update(timeout); watch.elapsed != want {
				t.Errorf("with a timeout of %v, an hour's suspension counts as %v, want %v", timeout, watch.elapsed, want)
			}
		})
	}
}
