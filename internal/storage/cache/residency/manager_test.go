package residency

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

func checkChunks(t *testing.T, label string, got []int, want ...int) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: chunks %v, want %v", label, got, want)
	}
}

func checkSingleWarning(t *testing.T, c *fakeCache, text string) {
	t.Helper()
	if got := c.allWarnings(); len(got) != 1 || !strings.Contains(got[0], text) {
		t.Errorf("the warnings are %q, want one with %q", got, text)
	}
}

// hold keeps the given chunks in use until release is called.
func (f *fakeTable) hold(chunks ...int) (release func()) {
	held, done := make(chan struct{}), make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		err := f.read(f.cache.t.Context(), stepForChunks(chunks...), func() {
			close(held)
			<-done
		})
		if err != nil {
			f.cache.t.Error(err)
			close(held)
		}
	})
	<-held
	return func() {
		close(done)
		reader.Wait()
	}
}

// startRead reads the given chunks in a new goroutine, and waits until all goroutines are blocked. The returned
// channel receives the result of the read.
func (f *fakeTable) startRead(ctx context.Context, chunks ...int) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f.read(ctx, stepForChunks(chunks...), func() {}) }()
	synctest.Wait()
	return result
}

// TestRandomizedConcurrentReads runs up to three ranks with concurrent readers, and injects decoding errors and
// cancellations at random. The cache must stay within its size limit, and no chunk may be closed while it is in use.
func TestRandomizedConcurrentReads(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			const global = 120
			chunks := 6 + r.IntN(10)
			lanes := 1 + r.IntN(3)
			ranks := 1 + r.IntN(3)
			room := 2*lanes + 1 + r.IntN(chunks) // the chunks of one step always fit
			runWithCache(t, room, func(t *testing.T, c *fakeCache) {
				var running sync.WaitGroup
				for rank := range ranks {
					f := c.open(fmt.Sprint("data", r.IntN(2)), chunks, func(cfg *Config) {
						cfg.Workers = 1 + r.IntN(4)
						cfg.AnyOrder = true
					})
					shards := slices.Repeat([]int{chunkRows}, chunks)
					order := sampler.Distributed{Order: sampler.Interleaved(shards, lanes), Seed: seed, Global: global, Rank: rank, World: ranks}.Batches().Epoch
					if r.IntN(4) > 0 {
						f.mustFollow(order)
					}
					own := rand.New(rand.NewPCG(seed, uint64(1+rank)))
					running.Go(func() { runRank(t, f, order, own) })
				}
				running.Wait()
				if slices.ContainsFunc(c.allWarnings(), func(w string) bool { return strings.Contains(w, "exceeding its size limit") }) {
					t.Errorf("with room for %d chunks and %d lanes: %q", room, lanes, c.allWarnings())
				}
			})
		})
	}
}

// runRank reads two epochs with random delays and failures, and then closes the table. It retries failed reads.
func runRank(t *testing.T, f *fakeTable, order order, r *rand.Rand) {
	defer f.close()
	var mu sync.Mutex
	random := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return r.IntN(n)
	}
	someTime := func(most int) time.Duration { return time.Duration(random(most)) * time.Millisecond }
	errFlaky := errors.New("the download failed")
	f.decode = func(context.Context, int) error {
		time.Sleep(someTime(30))
		switch random(10) {
		case 0:
			return errFlaky
		case 1:
			return ErrReservationLost // must never be returned to a reader
		}
		return nil
	}
	try := func(step batch.Step) error {
		timeout := time.Minute
		if random(10) == 0 {
			timeout = someTime(20)
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		err := f.read(ctx, step, func() { time.Sleep(someTime(5)) })
		if err != nil && !errors.Is(err, errFlaky) && (timeout == time.Minute || !errors.Is(err, context.DeadlineExceeded)) {
			t.Errorf("step %d of epoch %d: %v", step.Index, step.Epoch, err)
		}
		return err
	}

	steps := make(chan batch.Step)
	var readers sync.WaitGroup
	for range 1 + random(4) {
		readers.Go(func() {
			for step := range steps {
				for try(step) != nil && !t.Failed() {
				}
			}
		})
	}
	for epoch := range 2 {
		for step := range order(epoch, 0) {
			step.Samples = slices.Clone(step.Samples)
			steps <- step
		}
	}
	close(steps)
	readers.Wait()
	f.checkIdle()
}

// checkIdle checks that a table with no active readers has not leaked any chunk references, space reservations or
// waiters.
func (f *fakeTable) checkIdle() {
	t := f.cache.t
	_ = f.m.call(func(m *manager) {
		f.cache.mu.Lock()
		defer f.cache.mu.Unlock()
		for i, chunk := range m.Chunks {
			if n := m.refs[i].Load() &^ openFlag; n != 0 {
				t.Errorf("%s is left with %d references", chunk.Dir, n)
			}
			_, claimed := f.claims[chunk.Dir]
			if _, loading := m.loading[i]; claimed && !loading {
				t.Errorf("%s is left with a reservation", chunk.Dir)
			}
		}
		if f.waiters > 0 {
			t.Errorf("%d waits are left", f.waiters)
		}
	})
}

// The manager must decode at most 5% more chunks than an optimal eviction policy would, not counting the cache space
// used for prefetching.
func TestDecodeCountIsNearOptimal(t *testing.T) {
	const epochs, chunks, room = 6, 48, 24
	for seed := range uint64(3) {
		order := sampler.Distributed{Order: sampler.Interleaved(slices.Repeat([]int{chunkRows}, chunks), 2), Seed: seed, Global: 10}.Batches().Epoch
		run := newTrace(order, epochs)
		runWithCache(t, room, func(t *testing.T, c *fakeCache) {
			f := c.open("data", chunks)
			f.mustFollow(order)
			for _, step := range run.steps {
				f.mustRead(step)
			}
			f.close()
			best := run.countLoads(room-f.m.Workers, run.furthestNextUse)
			if float64(c.decodes) > 1.05*float64(best) || len(c.allWarnings()) > 0 {
				t.Errorf("seed %d: %d decodes, the optimum has %d; warnings: %q", seed, c.decodes, best, c.allWarnings())
			}
		})
	}
}

func TestOldestChunkIsEvictedByDefault(t *testing.T) {
	runWithCache(t, 3, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		for _, i := range []int{7, 2, 5, 9} {
			f.mustRead(stepForChunks(i))
		}
		checkChunks(t, "on disk", f.cachedChunks(), 2, 5, 9)
	})
}

func TestChunkInUseIsNotEvicted(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		defer f.hold(7)()
		for _, i := range []int{2, 5, 9} {
			f.mustRead(stepForChunks(i))
			checkChunks(t, "on disk", f.cachedChunks(), min(i, 7), max(i, 7))
		}
	})
}

// With a known sampling order, reads wait only for the first chunk to be decoded. Without one, a sequential scan
// still prefetches the next chunk.
func TestPrefetchHidesDecodeLatency(t *testing.T) {
	const decoding = 10 * time.Millisecond
	runWithCache(t, 8, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 8)
		f.decode = func(context.Context, int) error {
			time.Sleep(decoding)
			return nil
		}
		order := fixedOrder(2, 50, 3, 1, 4, 0, 7, 6)
		f.mustFollow(order)
		began := time.Now()
		for step := range order(0, 0) {
			f.mustRead(step)
		}
		if waited := time.Since(began) - 300*time.Millisecond; waited != decoding {
			t.Errorf("the steps have waited for %v, want only the first decode", waited)
		}
		checkChunks(t, "on disk", f.cachedChunks(), 0, 1, 3, 4, 6, 7)
	})
	runWithCache(t, 8, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 8)
		for i := range 3 {
			f.mustRead(stepForChunks(i))
		}
		checkChunks(t, "after a scan of three chunks", f.cachedChunks(), 0, 1, 2, 3)
	})
}

func TestSingleEpochEvictsChunksAfterUse(t *testing.T) {
	runWithCache(t, 100, func(t *testing.T, c *fakeCache) {
		c.onDisk["data/1"] = chunkBytes
		f := c.open("data", 10)
		order := fixedOrder(1, 20, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
		f.mustFollow(order)
		for step := range order(0, 0) {
			if step.Index == 110 {
				break
			}
			f.mustRead(step)
		}
		checkChunks(t, "in the middle of chunk 5", f.cachedChunks(), 1, 5, 6, 7)
		f.close()
		checkChunks(t, "after Close", f.cachedChunks(), 1) // chunk 1 was cached before the table was opened
	})
}

func TestWorkingSetLargerThanCacheIsRejected(t *testing.T) {
	runWithCache(t, 3, func(t *testing.T, c *fakeCache) {
		shuffled := fixedOrder(2, 1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
		err := c.open("data", 10).m.follow(shuffled)
		if err == nil || !strings.Contains(err.Error(), "8 steps require") || !strings.Contains(err.Error(), "of the 10 shards") {
			t.Errorf("follow returned %v, want an error that the working set is too large", err)
		}
		f := c.open("data", 10, func(cfg *Config) { cfg.AnyOrder = true })
		f.mustFollow(shuffled)
		for epoch := range 2 {
			for step := range shuffled(epoch, 0) {
				f.mustRead(step)
			}
		}
	})
}

func TestCacheThrashingLogsWarning(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 3, func(cfg *Config) { cfg.AnyOrder = true })
		order := fixedOrder(2, 1, slices.Repeat([]int{0, 1, 2}, 20)...)
		f.mustFollow(order)
		for step := range order(0, 0) {
			f.mustRead(step)
		}
		checkSingleWarning(t, c, "reading is slow")
	})
}

func TestOversizedBatchTemporarilyExceedsCacheLimit(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		release := f.hold(0, 4, 8)
		checkSingleWarning(t, c, "exceeding its size limit")
		release()
		if n := len(f.cachedChunks()); n != 2 {
			t.Errorf("after the step, %d chunks are on disk", n)
		}
	})
}

// When chunks turn out larger than estimated, the manager reserves more space for later chunks, so the cache stays
// within its size limit.
func TestSizeEstimatesAdaptToLoadedChunks(t *testing.T) {
	runWithCache(t, 7, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		f.size = 3 * chunkBytes
		for _, i := range []int{0, 4, 8, 2} {
			f.mustRead(stepForChunks(i))
		}
		checkChunks(t, "on disk", f.cachedChunks(), 2, 8)
	})
}

// A chunk that turns out larger than the cache size limit is evicted as soon as its last reader finishes.
func TestOversizedChunkIsEvictedAfterUse(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		f.size = 3 * chunkBytes
		c.mayExceed = true
		f.mustRead(stepForChunks(4))
		checkChunks(t, "on disk", f.cachedChunks())
	})
}

func TestFailedDecodeIsRetriedByNextReader(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		errBroken := errors.New("broken")
		fail := make(chan error)
		f.decode = func(_ context.Context, i int) error {
			if i == 5 {
				return <-fail
			}
			return nil
		}
		first, second := f.startRead(t.Context(), 2, 5), f.startRead(t.Context(), 5, 2)
		fail <- errBroken
		synctest.Wait()
		if err := <-first; !errors.Is(err, errBroken) {
			t.Errorf("the first read returned %v, want the decode error", err)
		}
		fail <- nil // the second reader retries the decode
		if err := <-second; err != nil {
			t.Errorf("the second read returned %v, want nil", err)
		}
		f.checkIdle()
	})
}

// A failed prefetch is not retried until a reader needs the chunk.
func TestFailedPrefetchIsRetriedOnDemand(t *testing.T) {
	runWithCache(t, 10, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 2, func(cfg *Config) { cfg.Workers = 1 })
		errBroken := errors.New("broken")
		f.decode = func(_ context.Context, i int) error {
			time.Sleep(time.Millisecond)
			if i == 1 {
				return errBroken
			}
			return nil
		}
		order := fixedOrder(2, 50, 0, 1)
		f.mustFollow(order)
		for step := range order(0, 0) {
			if step.Index < 50 {
				f.mustRead(step)
				continue
			}
			if err := f.read(t.Context(), step, func() {}); !errors.Is(err, errBroken) {
				t.Errorf("read returned %v, want the decode error", err)
			}
			break
		}
		f.close()
		checkChunks(t, "loaded", f.loads, 0, 1, 1)
	})
}

func TestFullDiskEvictsChunksBeforeFailing(t *testing.T) {
	runWithCache(t, 10, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		f.decode = func(_ context.Context, i int) error {
			if i == 9 || len(f.cachedChunks()) == 2 {
				return syscall.ENOSPC
			}
			return nil
		}
		for _, i := range []int{4, 2, 6} {
			f.mustRead(stepForChunks(i))
		}
		checkChunks(t, "on disk", f.cachedChunks(), 2, 6)
		began := time.Now()
		err := f.read(t.Context(), stepForChunks(9), func() {})
		if waited := time.Since(began); !errors.Is(err, syscall.ENOSPC) || waited < stallTimeout || waited > stallTimeout+time.Second {
			t.Errorf("read returned %v after %v, want ENOSPC after %v", err, waited, stallTimeout)
		}
	})
}

// A canceled read returns immediately. The chunk that is already being decoded is still cached, but the queued chunk
// is never loaded.
func TestCanceledReadDropsQueuedDecodes(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10, func(cfg *Config) { cfg.Workers = 1 })
		resume := make(chan error)
		f.decode = func(context.Context, int) error { return <-resume }
		ctx, cancel := context.WithCancelCause(t.Context())
		result := f.startRead(ctx, 3, 6)
		errStop := errors.New("stop")
		cancel(errStop)
		if err := <-result; err != errStop {
			t.Errorf("read returned %v, want the cancellation cause", err)
		}
		close(resume)
		f.mustRead(stepForChunks(3))
		checkChunks(t, "loaded", f.loads, 3)
		f.checkIdle()
	})
}

func TestCloseCancelsDecodesAndReads(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10)
		f.mustRead(stepForChunks(0))
		f.decode = func(ctx context.Context, i int) error {
			<-ctx.Done()
			time.Sleep(time.Second)
			if i == 3 {
				return nil // this decode finishes despite the cancellation
			}
			return ctx.Err()
		}
		decoding, withoutRoom := f.startRead(t.Context(), 3, 6), f.startRead(t.Context(), 8)
		f.close()
		checkChunks(t, "when Close returns", f.cachedChunks(), 3)
		for _, result := range []<-chan error{decoding, withoutRoom, f.startRead(t.Context(), 3)} {
			if err := <-result; !errors.Is(err, mapped.ErrClosed) {
				t.Errorf("read returned %v, want ErrClosed", err)
			}
		}
	})
}

// When another table needs cache space, an idle table evicts the chunks whose next use is furthest in the future.
func TestIdleTableFreesSpaceForOtherTables(t *testing.T) {
	runWithCache(t, 4, func(t *testing.T, c *fakeCache) {
		idle, other := c.open("idle", 4), c.open("other", 4)
		order := fixedOrder(3, 20, 2, 0, 3, 1)
		idle.mustFollow(order)
		for step := range order(0, 0) {
			idle.mustRead(step)
		}
		if idle.m.combined.Load() == nil {
			t.Error("all chunks are open, but aren't mapped as one table")
		}
		began := time.Now()
		other.mustRead(stepForChunks(0, 2))
		if waited := time.Since(began); waited > 3*maxRetryDelay {
			t.Errorf("the other table has waited for %v", waited)
		}
		checkChunks(t, "of the idle table", idle.cachedChunks(), 1, 2) // chunk 1 is the current one, and chunk 2 is needed next
		if idle.m.combined.Load() != nil || len(c.allWarnings()) > 0 {
			t.Errorf("the whole table is %v, and the warnings are %q", idle.m.combined.Load(), c.allWarnings())
		}
	})
}

// If a stalled process never releases its cache space, a reader times out, warns, and exceeds the cache size limit.
func TestStalledProcessDoesNotBlockReadsForever(t *testing.T) {
	for _, downloading := range []bool{false, true} {
		runWithCache(t, 1, func(t *testing.T, c *fakeCache) {
			stopped, f := c.open("stopped", 2), c.open("data", 4)
			want := stallTimeout
			if downloading {
				want = maxSpaceWait
				stopped.decode = func(ctx context.Context, _ int) error {
					<-ctx.Done()
					return ctx.Err()
				}
				stopped.startRead(context.Background(), 0)
			} else {
				defer stopped.hold(0)()
			}
			began := time.Now()
			f.mustRead(stepForChunks(2))
			if waited := time.Since(began); waited < want || waited > want+time.Second {
				t.Errorf("the reader has waited for %v, want %v", waited, want)
			}
			checkSingleWarning(t, c, "exceeding its size limit")
		})
	}
}

// Chunks that are unmapped to stay within MaxMappings remain in the disk cache.
func TestMappingLimitKeepsChunksOnDisk(t *testing.T) {
	runWithCache(t, 10, func(t *testing.T, c *fakeCache) {
		f := c.open("data", 10, func(cfg *Config) { cfg.MaxMappings = func() int64 { return 3 } })
		for _, i := range []int{9, 7, 5, 3, 1} {
			f.mustRead(stepForChunks(i))
			if n := c.process.mappings.Load(); n > 3 {
				t.Errorf("%d chunks are mapped, want at most 3", n)
			}
		}
		checkChunks(t, "on disk", f.cachedChunks(), 1, 3, 5, 7, 9)
	})
}
