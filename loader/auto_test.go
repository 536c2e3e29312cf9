package loader_test

import (
	"context"
	"iter"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// A fetch lasts for 20 steps on average, so about as many workers feed the loop.
func TestAutoWorkersGetThereIfFetchesVary(t *testing.T) {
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
				t.Errorf("seed %d: %d workers", seed, got)
			}
		})
	}
}

func TestAutoWorkersStayFewBehindASlowSource(t *testing.T) {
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
