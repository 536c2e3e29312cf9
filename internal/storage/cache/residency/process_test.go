package residency

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Tables with no readers must not keep polling the cache for space, even if their last prefetch did not fit.
func TestIdleTablesDoNotPoll(t *testing.T) {
	for _, room := range []int{3, 100} {
		runWithCache(t, room, func(t *testing.T, c *fakeCache) {
			for source := range 3 {
				f := c.open(fmt.Sprint(source), 4)
				order := fixedOrder(2, 20, 0, 1, 2, 3)
				f.mustFollow(order)
				for step := range order(0, 0) {
					if step.Index == 15 {
						break
					}
					f.mustRead(step)
				}
			}
			time.Sleep(time.Minute)
			c.withLock(func() { c.calls = 0 })
			time.Sleep(time.Hour)
			c.withLock(func() {
				if c.calls > 0 {
					t.Errorf("with room for %d chunks, idle tables polled the cache %d times in an hour, want 0", room, c.calls)
				}
			})
		})
	}
}

// Twenty tables in one pipeline share a single limit on concurrent loads, and each table prefetches one chunk ahead.
func TestSourcesShareWorkers(t *testing.T) {
	const sources, workers = 20, 4
	runWithCache(t, 1000, func(t *testing.T, c *fakeCache) {
		var running atomic.Int32
		order := fixedOrder(2, 10, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
		var tables []*fakeTable
		for source := range sources {
			f := c.open(fmt.Sprint(source), 10, func(cfg *Config) { cfg.Workers = workers })
			f.decode = func(context.Context, int) error {
				defer running.Add(-1)
				if n := running.Add(1); n > workers {
					t.Errorf("%d chunks are loaded at a time", n)
				}
				time.Sleep(time.Second)
				return nil
			}
			f.mustFollow(order)
			tables = append(tables, f)
		}
		for step := range order(0, 0) {
			if step.Index == 25 {
				break
			}
			var readers sync.WaitGroup
			for _, f := range tables {
				readers.Go(func() { f.mustRead(step) })
			}
			readers.Wait()
			time.Sleep(time.Minute) // let prefetching finish
		}
		for _, f := range tables {
			checkChunks(t, "in the middle of chunk 2", f.cachedChunks(), 0, 1, 2, 3)
		}
	})
}

// While the first batch is waiting for a slow source, the other sources must not start prefetching.
func TestPrefetchWaitsForFirstBatch(t *testing.T) {
	runWithCache(t, 100, func(t *testing.T, c *fakeCache) {
		fast, slow := c.open("fast", 4), c.open("slow", 4)
		arrive := make(chan error)
		slow.decode = func(context.Context, int) error { return <-arrive }
		fast.mustFollow(fixedOrder(2, 1, 0, 1))
		first := slow.startRead(t.Context(), 0)
		fast.mustRead(stepForChunks(0))
		checkChunks(t, "while the other source waits", fast.cachedChunks(), 0)
		close(arrive)
		if err := <-first; err != nil {
			t.Error(err)
		}
		synctest.Wait()
		checkChunks(t, "while other ranks may wait", fast.cachedChunks(), 0)
		time.Sleep(time.Second)
		checkChunks(t, "after the first batch", fast.cachedChunks(), 0, 1)
	})
}

// A table whose loads hang delays the other tables in its pipeline only until the stall timeout expires.
func TestHungLoadsDoNotStarveOtherTables(t *testing.T) {
	runWithCache(t, 100, func(t *testing.T, c *fakeCache) {
		hanging, f := c.open("hanging", 4), c.open("data", 4)
		hanging.decode = func(ctx context.Context, _ int) error {
			<-ctx.Done()
			return ctx.Err()
		}
		hanging.startRead(context.Background(), 0, 1)
		began := time.Now()
		f.mustRead(stepForChunks(0))
		if waited := time.Since(began); waited < stallTimeout || waited > 2*stallTimeout {
			t.Errorf("the reader has waited for %v", waited)
		}
	})
}

// An idle table unmaps chunks when an active table would otherwise push the process over MaxMappings.
func TestIdleTableReleasesMappings(t *testing.T) {
	runWithCache(t, 100, func(t *testing.T, c *fakeCache) {
		limit := func(cfg *Config) { cfg.MaxMappings = func() int64 { return 8 } }
		idle, f := c.open("idle", 10, limit), c.open("data", 10, limit)
		idle.mustRead(stepForChunks(0, 1, 2, 3, 4, 5, 6))
		defer f.hold(0, 1, 2, 3, 4, 5)()
		synctest.Wait()
		if n := c.process.mappings.Load(); n > 8 {
			t.Errorf("%d chunks are mapped, want at most 8", n)
		}
	})
}

func TestHungLoadsDoNotDelayOtherPipelines(t *testing.T) {
	runWithCache(t, 100, func(t *testing.T, c *fakeCache) {
		hanging := c.open("hanging", 4, func(cfg *Config) { cfg.Pipeline = new(Pipeline) })
		hanging.decode = func(ctx context.Context, _ int) error {
			<-ctx.Done()
			return ctx.Err()
		}
		hanging.startRead(context.Background(), 0, 1)
		c.process.loads.Add(1 << 40) // simulate hung loads that hold all file descriptors
		defer c.process.loads.Add(-1 << 40)
		began := time.Now()
		c.open("data", 4).mustRead(stepForChunks(0))
		if waited := time.Since(began); waited > time.Millisecond { // mustRead itself takes a millisecond
			t.Errorf("the reader has waited for %v", waited)
		}
	})
}
