package loader_test

import (
	"context"
	"errors"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
)

func blockUntilCanceled(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }

func TestMapperStatsWithSlowCallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		prepare := func(context.Context, int) (batch.Of[int], error) {
			time.Sleep(9 * time.Second)
			return batch.Of[int]{Step: batch.Step{Samples: []int{1, 2, 2}, Padded: 1}}, nil
		}
		m := loader.NewMapper(rangeSource(3, func(context.Context) error { return nil }), prepare, loader.Config{Prefetch: -1, Workers: 1})
		for range 2 {
			for range m.All(t.Context()) {
				time.Sleep(time.Second)
			}
		}
		want := loader.Stats{Steps: 6, Samples: 12, Fetch: 54 * time.Second, Idle: 4 * time.Second, Wait: 54 * time.Second, Work: 6 * time.Second}
		if got := m.Stats(); got != want || m.Pace().Wait != 0.9 {
			t.Errorf("got %+v and %+v, want %+v and a recent wait of 0.9", got, m.Pace(), want)
		}
	})
}

func TestWaitTimeIncludesOngoingAndAbortedWaits(t *testing.T) {
	type measured interface {
		Stats() loader.Stats
		Pace() loader.Pace
	}
	type loop = func(context.Context) iter.Seq2[int, error]
	blockedIn := map[string]func(block func(context.Context) error) (measured, loop){
		"fetch": func(block func(context.Context) error) (measured, loop) {
			l := loader.New(planWithSteps(1), func(ctx context.Context, _ batch.Step) (int, error) { return 0, block(ctx) }, loader.Config{})
			return l, func(ctx context.Context) iter.Seq2[int, error] { return l.Epoch(ctx, 0, 0) }
		},
		"source": func(block func(context.Context) error) (measured, loop) {
			m := loader.NewMapper(rangeSource(0, block), passThrough, loader.Config{})
			return m, m.All
		},
		"prepare": func(block func(context.Context) error) (measured, loop) {
			m := loader.NewMapper(rangeSource(1, blockUntilCanceled), func(ctx context.Context, _ int) (int, error) { return 0, block(ctx) }, loader.Config{})
			return m, m.All
		},
	}
	ends := map[string]func(context.Context) error{
		"cancellation": blockUntilCanceled,
		"error":        func(context.Context) error { time.Sleep(2 * time.Second); return errors.New("broken") },
	}
	for place, build := range blockedIn {
		for end, block := range ends {
			synctest.Test(t, func(t *testing.T) {
				l, all := build(block)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var loops sync.WaitGroup
				for range 3 {
					loops.Go(func() {
						for range all(ctx) {
						}
					})
				}
				time.Sleep(time.Second)
				during, stalled := l.Stats().Wait, l.Pace().Stalled
				if time.Sleep(time.Second); end == "cancellation" {
					cancel()
				}
				loops.Wait()
				time.Sleep(time.Second)
				got := [...]time.Duration{stalled, during, l.Stats().Wait}
				if want := [...]time.Duration{time.Second, 3 * time.Second, 6 * time.Second}; got != want {
					t.Errorf("%s in %s: Stalled, Wait during the loops and Wait after them are %v, want %v", end, place, got, want)
				}
			})
		}
	}
}

func TestWaitTimeIsMonotonicUnderConcurrency(t *testing.T) {
	m := loader.NewMapper(rangeSource(3000, func(context.Context) error { return nil }), passThrough, loader.Config{Prefetch: -1})
	var loops sync.WaitGroup
	for range 3 {
		loops.Go(func() {
			var last time.Duration
			for range m.All(t.Context()) {
				wait := m.Stats().Wait
				if wait < last {
					t.Errorf("Wait has fallen from %v to %v", last, wait)
				}
				last = wait
			}
		})
	}
	loops.Wait()
}
