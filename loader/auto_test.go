package loader_test

import (
	"context"
	"iter"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// Fetch times vary randomly, with a mean of 20 training steps. AutoWorkers must still scale up to nearly the 20
// workers that are needed to keep up.
func TestAutoWorkersScaleUpWithVariableLatency(t *testing.T) {
	for seed := range uint64(long.PickNightly(t, 40, 4)) {
		synctest.Test(t, func(t *testing.T) {
			fetch := func(_ context.Context, s batch.Step) (*batch.Batch, error) {
				normal := rand.New(rand.NewPCG(seed, uint64(s.Index))).NormFloat64()
				time.Sleep(time.Duration(20 * math.Exp(normal-0.5) * float64(time.Minute)))
				return batch.From(s, batch.Values("x", s.Samples))
			}
			plan := sampler.Distributed{Order: sampler.Sequential(2000), Global: 1}.Batches()
			l := loader.New(plan, fetch, loader.Config{Workers: 2, AutoWorkers: true})
			for range l.Epoch(t.Context(), 0, 0) {
				time.Sleep(time.Minute)
			}
			if got := l.Pace().Workers; got < 17 {
				t.Errorf("seed %d: %d workers, want at least 17", seed, got)
			}
		})
	}
}

func TestAutoWorkersAreBoundedWhenSourceIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := func(context.Context) iter.Seq2[int, error] {
			return func(yield func(int, error) bool) {
				for i := 0; i < 2000 && yield(i, nil); i++ {
					time.Sleep(time.Minute)
				}
			}
		}
		prepare := func(_ context.Context, i int) (int, error) {
			time.Sleep(90 * time.Second)
			return i, nil
		}
		before := runtime.NumGoroutine()
		for range loader.Map(t.Context(), source, prepare, loader.Config{Workers: 2, AutoWorkers: true}) {
			if added := runtime.NumGoroutine() - before; added > 12 {
				t.Fatalf("Map has started %d goroutines", added)
			}
		}
	})
}

// Fetches slow down when more than 8 run concurrently, as on sshfs. AutoWorkers tries 16 workers, finds no
// improvement, and returns to 8.
func TestAutoWorkersRevertUnhelpfulIncrease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const steps, best = 2000, 8
		var running atomic.Int64
		concurrent := make([]int, steps) // number of running fetches when each step's fetch started
		fetch := func(_ context.Context, s batch.Step) (*batch.Batch, error) {
			concurrent[s.Index] = int(running.Add(1))
			defer running.Add(-1)
			time.Sleep(time.Duration(20+4*max(0, concurrent[s.Index]-best)) * time.Minute)
			return batch.From(s, batch.Values("x", s.Samples))
		}
		plan := sampler.Distributed{Order: sampler.Sequential(steps), Global: 1}.Batches()
		l := loader.New(plan, fetch, loader.Config{Workers: 4, AutoWorkers: true})
		next := 0
		for b, err := range l.Epoch(t.Context(), 0, 0) {
			if err != nil {
				t.Fatal(err)
			}
			if b.Index != next {
				t.Fatalf("got step %d, want %d", b.Index, next)
			}
			next++
			time.Sleep(time.Minute)
		}
		if most := slices.Max(concurrent); most != 2*best {
			t.Errorf("up to %d fetches ran at once, want a trial of %d", most, 2*best)
		}
		if most := slices.Max(concurrent[steps-500:]); most != best || l.Pace().Workers != best {
			t.Errorf("at the end, %d fetches ran at once and Pace has %d workers, want %d", most, l.Pace().Workers, best)
		}
	})
}

func TestAutoWorkersAreCappedAtBatchCount(t *testing.T) {
	for _, batches := range []int{3, 6, 11} {
		synctest.Test(t, func(t *testing.T) {
			fetch := func(_ context.Context, s batch.Step) (*batch.Batch, error) {
				time.Sleep(time.Hour)
				return batch.From(s, batch.Values("x", s.Samples))
			}
			plan := sampler.Distributed{Order: sampler.Sequential(batches), Global: 1}.Batches()
			l := loader.New(plan, fetch, loader.Config{Workers: 2, AutoWorkers: true})
			most := 0
			for epoch := range 20 {
				for range l.Epoch(t.Context(), epoch, 0) {
					most = max(most, l.Pace().Workers)
					time.Sleep(time.Minute)
				}
			}
			if most != batches {
				t.Errorf("%d batches got up to %d workers", batches, most)
			}
		})
	}
}
