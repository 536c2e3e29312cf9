package engine_test

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
)

// tick is the simulated duration of a training step. It is long enough that a test's real CPU time is negligible in
// comparison.
const tick = time.Minute

// delayedData is a dataset whose Read method calls delay to simulate loading time, usually on synctest's fake clock.
type delayedData struct {
	rows        int
	delay       func(batch.Step)
	bytes       func(batch.Step) int // returns the size of a row
	alloc       batch.Allocator
	batchesRead atomic.Int64
}

func (d *delayedData) Len() int { return d.rows }

func (d *delayedData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	d.delay(step)
	d.batchesRead.Add(1)
	field := batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{1}}
	if d.bytes != nil {
		field.Shape[0] = d.bytes(step)
	}
	layout, err := batch.NewLayout([]batch.Field{field}, len(step.Samples))
	if err != nil {
		return nil, err
	}
	return batch.New(step, layout, d.alloc)
}

func sleepTicks(ticks time.Duration) func(batch.Step) {
	return func(batch.Step) { time.Sleep(ticks * tick) }
}

// sleepWithStragglers simulates a read that takes 2 ticks, or 22 ticks for every 25th sample. At one batch per tick,
// this keeps 4 workers 70% busy.
func sleepWithStragglers(step batch.Step) {
	time.Sleep(2 * tick)
	if step.Samples[0]%25 == 0 {
		time.Sleep(20 * tick)
	}
}

func (d *delayedData) open(t *testing.T, cfg engine.Config) *engine.Pipeline {
	t.Helper()
	p, err := engine.New(d, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// simulateTraining iterates over all ranks in lockstep, and sleeps for one tick per step. It returns the fraction of
// time spent waiting for data after the first batch.
func simulateTraining[T any](t *testing.T, ranks ...iter.Seq2[T, error]) float64 {
	t.Helper()
	var nexts []func() (T, error, bool)
	for _, rank := range ranks {
		next, stop := iter.Pull2(rank)
		defer stop()
		nexts = append(nexts, next)
	}
	var began time.Time
	for worked := time.Duration(0); ; worked += tick {
		for _, next := range nexts {
			if _, err, ok := next(); err != nil {
				t.Fatal(err)
			} else if !ok {
				return 1 - float64(worked)/float64(time.Since(began))
			}
		}
		if worked == 0 {
			began = time.Now()
		}
		time.Sleep(tick)
	}
}

func TestSlowSamplesIncreasePrefetchDepth(t *testing.T) {
	for _, world := range []int{1, 8} {
		synctest.Test(t, func(t *testing.T) {
			wait := func(prefetch int) float64 {
				var ranks []iter.Seq2[*batch.Batch, error]
				for rank := range world {
					data := delayedData{rows: 3000 * world, delay: sleepWithStragglers}
					ranks = append(ranks, data.open(t, engine.Config{Rank: rank, World: world, Workers: 4, Prefetch: prefetch}).Epoch(t.Context(), 0, 0))
				}
				return simulateTraining(t, ranks...)
			}
			if grown, fixed := wait(0), wait(8); grown > 0.03 || fixed < 0.2 {
				t.Errorf("%d ranks: stall fraction = %.3f, and %.3f with a fixed depth; want <= 0.03 and >= 0.2", world, grown, fixed)
			}
		})
	}
}

// maxPrefetched consumes the batches, and returns the largest number that were loaded but not yet consumed, ignoring
// the first warmup steps. It pauses every 100 steps to let the prefetch queue fill.
func maxPrefetched[T any](t *testing.T, d *delayedData, warmup int, batches iter.Seq2[T, error]) (most int) {
	used := 0
	for _, err := range batches {
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(tick)
		if used++; used%100 == 0 {
			time.Sleep(1000 * tick)
		}
		if used > warmup {
			most = max(most, int(d.batchesRead.Load())-used)
		}
	}
	return most
}

func TestPrefetchDepthLimits(t *testing.T) {
	pool := func(limit int) *pinned.Pool { return pinned.NewPool(pinned.NewHost(), pinned.PoolConfig{Limit: limit}) }
	kilobyte := func(batch.Step) int { return 1024 }
	for name, c := range map[string]struct {
		data *delayedData
		cfg  engine.Config
		want int
	}{
		"the workers":       {&delayedData{}, engine.Config{}, 64},
		"no wait":           {&delayedData{delay: sleepTicks(3)}, engine.Config{}, 16},
		"an explicit depth": {&delayedData{}, engine.Config{Prefetch: 5, AutoWorkers: true}, 5},
		"the budget":        {&delayedData{bytes: kilobyte}, engine.Config{PrefetchBytes: 20 << 10}, 20},
		"a small budget":    {&delayedData{bytes: kilobyte}, engine.Config{PrefetchBytes: 1}, 16},
		"a pool":            {&delayedData{alloc: pool(0)}, engine.Config{}, 64},
		"a limited pool":    {&delayedData{alloc: pool(1 << 30)}, engine.Config{AutoWorkers: true}, 16},
		"a wrapped pool":    {&delayedData{alloc: struct{ *pinned.Pool }{pool(0)}}, engine.Config{}, 16},
		"an own allocator":  {&delayedData{alloc: struct{ batch.Allocator }{batch.Heap}}, engine.Config{}, 16},
		"larger batches":    {&delayedData{bytes: func(s batch.Step) int { return 1 + 1023*min(1, s.Index/300) }}, engine.Config{PrefetchBytes: 20 << 10}, 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.data.rows = 600
			if c.data.delay == nil {
				c.data.delay = sleepWithStragglers
			}
			c.cfg.Workers = 4
			if got := maxPrefetched(t, c.data, 299, c.data.open(t, c.cfg).Epoch(t.Context(), 0, 0)); got != c.want {
				t.Errorf("%s: %d batches ahead, want %d", name, got, c.want)
			}
		})
	}
}

func TestPrefetchDepthIsFixedIfBatchMemoryIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := &delayedData{rows: 600, delay: sleepWithStragglers}
		fetch := func(ctx context.Context, step batch.Step) ([]*batch.Batch, error) {
			b, err := data.Read(ctx, step)
			return []*batch.Batch{b}, err
		}
		for _, cfg := range []loader.Config{{Workers: 4}, {Workers: 4, AutoWorkers: true, PrefetchBytes: 1 << 30}} {
			data.batchesRead.Store(0)
			l := loader.New(data.open(t, engine.Config{}).Plan(), fetch, cfg)
			if got := maxPrefetched(t, data, 0, l.Epoch(t.Context(), 0, 0)); got != 8 {
				t.Errorf("%+v: prefetched %d batches, want 8", cfg, got)
			}
		}
	})
}

func TestPrefetchDepthIsFixedForStreams(t *testing.T) {
	path := writeShards(t, idColumn(600))
	synctest.Test(t, func(t *testing.T) {
		slow := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			sleepWithStragglers(batch.Step{Samples: []int{b.Index}})
			return b, nil
		}
		p, err := engine.Stream(path, engine.Streaming{Length: 200}).Open(t.Context(), engine.Config{Workers: 4, Transform: slow})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		own := loader.New(p.Plan(), p.Read, loader.Config{Workers: 4})
		simulateTraining(t, p.Epoch(t.Context(), 0, 0))
		simulateTraining(t, own.Epoch(t.Context(), 1, 0))
		if got := p.Stats().Pace.Prefetch; got != p.Prefetch().Prefetch || own.Pace().Prefetch != 8 {
			t.Errorf("prefetch depths = %d and %d, want %d and 8", got, own.Pace().Prefetch, p.Prefetch().Prefetch)
		}
	})
}

func TestAutoWorkersEliminatesStallsInShortEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := delayedData{rows: 14, delay: sleepTicks(12)}
		p := data.open(t, engine.Config{Workers: 2, AutoWorkers: true})
		for epoch := range 10 {
			if wait := simulateTraining(t, p.Epoch(t.Context(), epoch, 0)); epoch == 9 && wait > 0 {
				t.Errorf("stall fraction in the last epoch = %.2f with %d workers, want 0", wait, p.Stats().Pace.Workers)
			}
		}
	})
}

func TestAutoWorkers(t *testing.T) {
	for name, c := range map[string]struct{ served, least, most int }{"latency": {1000, 40, 50}, "a busy server": {2, 2, 2}} {
		synctest.Test(t, func(t *testing.T) {
			server := make(chan struct{}, c.served)
			data := delayedData{rows: 1000, delay: func(batch.Step) {
				server <- struct{}{}
				time.Sleep(40 * tick)
				<-server
			}}
			p := data.open(t, engine.Config{Workers: 2, AutoWorkers: true})
			simulateTraining(t, p.Epoch(t.Context(), 0, 0))
			own := loader.New(p.Plan(), p.Read, p.LoaderConfig())
			wait := simulateTraining(t, own.Epoch(t.Context(), 1, 0))
			if n := p.Stats().Pace.Workers; n < c.least || n > c.most || n < c.served && wait > 0 {
				t.Errorf("%s: %d workers, and the second epoch waits %.2f", name, n, wait)
			}
		})
	}
}

// Applying the settings that Stats.Bottleneck suggests at least halves the fraction of time spent waiting for data.
func TestFollowingAdviceHalvesStallTime(t *testing.T) {
	for want, c := range map[string]struct {
		data          *delayedData
		before, after engine.Config
	}{
		"I/O-bound; set Config.AutoWorkers":           {&delayedData{delay: sleepTicks(12)}, engine.Config{Workers: 4}, engine.Config{Workers: 4, AutoWorkers: true}},
		"AutoWorkers, and set Config.Prefetch to 2":   {&delayedData{delay: sleepTicks(12)}, engine.Config{Workers: 4, Prefetch: 4}, engine.Config{Workers: 4, Prefetch: 20, AutoWorkers: true}},
		"workers are idle; set Config.Prefetch to 32": {&delayedData{delay: sleepWithStragglers}, engine.Config{Workers: 4, Prefetch: 8}, engine.Config{Workers: 4, Prefetch: 32}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c.data.rows = 2000
			p := c.data.open(t, c.before)
			before := simulateTraining(t, p.Epoch(t.Context(), 0, 0))
			after := simulateTraining(t, c.data.open(t, c.after).Epoch(t.Context(), 0, 0))
			if _, advice := p.Stats().Bottleneck(); !strings.Contains(advice, want) || after > before/2 {
				t.Errorf("stall fraction went from %.2f to %.2f with advice %q, want it halved and advice %q", before, after, advice, want)
			}
		})
	}
}

// Stats.Bottleneck reports the wait before the first batch as startup time. If the wait recurs in the next epoch, it
// suggests iterating with Epochs.
func TestAdviceDistinguishesStartupFromEpochGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := delayedData{rows: 12, delay: sleepTicks(3)}
		p := data.open(t, engine.Config{Workers: 4})
		for epoch, want := range []string{"180.0 s at startup): data loading is not the bottleneck", "iterate with Epochs"} {
			simulateTraining(t, p.Epoch(t.Context(), epoch, 0))
			if _, advice := p.Stats().Bottleneck(); !strings.Contains(advice, want) {
				t.Errorf("advice after epoch %d = %q, want it to contain %q", epoch, advice, want)
			}
		}
	})
}

func TestStatsIncludeReadStillInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p *engine.Pipeline
		var during engine.Stats
		data := delayedData{rows: 20, delay: func(step batch.Step) {
			if step.Index == 10 {
				time.Sleep(100 * tick)
				during = p.Stats()
			}
		}}
		p = data.open(t, engine.Config{Workers: 2})
		simulateTraining(t, p.Epoch(t.Context(), 0, 0))
		if stage, advice := during.Bottleneck(); stage != "user code" || !strings.Contains(advice, "I/O-bound") || during.WaitShare() < 0.85 {
			t.Errorf("got stage %q, WaitShare %.2f and advice %q; want user code, at least 0.85 and I/O-bound", stage, during.WaitShare(), advice)
		}
	})
}

func TestAutotuningDoesNotChangeSampleOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		data := delayedData{rows: 1500, delay: sleepWithStragglers, bytes: func(s batch.Step) int { return 1 + s.Index }}
		var got, want []int
		for step := range data.open(t, engine.Config{}).Plan().Epoch(0, 0) {
			want = append(want, step.Samples...)
		}
		var saved sampler.Cursor
		for len(got) < len(want) {
			p := data.open(t, engine.Config{Workers: 1 + random.IntN(6), AutoWorkers: random.IntN(2) == 0, PrefetchBytes: random.IntN(40_000)})
			epoch, skip, err := p.Resume(saved)
			if err != nil {
				t.Fatal(err)
			}
			for b, err := range p.Epoch(t.Context(), epoch, skip) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, b.Samples...)
				saved = p.Cursor(b.Step)
				time.Sleep(time.Duration(random.Int64N(int64(tick))))
				if random.IntN(150) == 0 {
					break
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Error("the samples differ from the plan's")
		}
	})
}
