package residency

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
)

// inOwnPipeline gives a table its own Pipeline. Within one, nothing is prefetched while a table waits for its first step.
func inOwnPipeline(cfg *Config) { cfg.Pipeline = new(Pipeline) }

// letManagersRun advances the fake clock of synctest by a second, in which the managers load all that they want to.
func letManagersRun() { time.Sleep(time.Second) }

// requestSpaceForPrefetch leaves a request for space in a full cache, as a scheduled prefetch of chunk 0 would.
func (f *fakeTable) requestSpaceForPrefetch() {
	letManagersRun() // a manager withdraws its table's request when it starts
	if f.Reserve([]cachedir.Claim{{Dir: f.m.Chunks[0].Dir, Bytes: chunkBytes}}, cachedir.Ahead) == 0 {
		f.cache.t.Fatal("the cache is not full")
	}
}

// stopBeforeSecondChunk reads until chunk 1 is due for prefetching, but is not needed by a step in flight. It keeps
// chunk 0 in use until release is called.
func (f *fakeTable) stopBeforeSecondChunk() (release func()) {
	order := fixedOrder(2, 60, 0, 1)
	f.mustFollow(order)
	release = f.hold(0)
	for step := range order(0, 0) {
		if f.mustRead(step); step.Index == 40 {
			break
		}
	}
	return release
}

// A chunk that a table has evicted for a blocked reader stays on disk while another rank has it open. The table must not
// prefetch it again, since the chunk could then not be deleted when that rank releases it.
func TestEvictedChunkIsNotPrefetchedWhileReaderWaits(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f, peer, other := c.open("data", 3), c.open("data", 3), c.open("other", 2, inOwnPipeline)
		releaseInPeer := peer.hold(1)
		defer f.stopBeforeSecondChunk()()
		letManagersRun()
		c.withLock(func() { checkChunks(t, "loaded before the reader waits", f.loads, 0, 1) })

		result := other.startRead(t.Context(), 0)
		letManagersRun()
		c.withLock(func() { checkChunks(t, "loaded after it has waited", f.loads, 0, 1) })
		releaseInPeer()
		if err := <-result; err != nil {
			t.Error(err)
		}
		checkChunks(t, "left in the cache", f.cachedChunks(), 0)
		if warnings := c.allWarnings(); len(warnings) > 0 {
			t.Errorf("the warnings are %q, want none", warnings)
		}
	})
}

// Without a sampling order, a prefetch is a guess. It yields even to another table's prefetch.
func TestSequentialPrefetchYieldsToOtherTables(t *testing.T) {
	runWithCache(t, 5, func(t *testing.T, c *fakeCache) {
		f, peer, other := c.open("data", 5), c.open("data", 5), c.open("other", 1)
		defer peer.hold(0, 1, 2, 3, 4)()
		other.requestSpaceForPrefetch()
		for i := range 3 {
			f.mustRead(stepForChunks(i))
		}
		letManagersRun()
		c.withLock(func() { checkChunks(t, "loaded", f.loads, 0, 1, 2) })
	})
}

// A scheduled prefetch is as urgent as that of another table, so it does not yield.
func TestScheduledPrefetchDoesNotYieldToOtherPrefetch(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f, peer, other := c.open("data", 3), c.open("data", 3), c.open("other", 1, inOwnPipeline)
		defer peer.hold(0, 1)()
		other.requestSpaceForPrefetch()
		defer f.stopBeforeSecondChunk()()
		letManagersRun()
		c.withLock(func() { checkChunks(t, "loaded", f.loads, 0, 1) })
	})
}

// Other tables must stop evicting chunks for a reader that was canceled, even if its table's prefetch has to yield.
func TestCanceledReaderWithdrawsItsRequestForSpace(t *testing.T) {
	runWithCache(t, 2, func(t *testing.T, c *fakeCache) {
		f, holder, other := c.open("data", 3), c.open("holder", 2, inOwnPipeline), c.open("other", 2, inOwnPipeline)
		releaseInHolder := holder.hold(0)
		defer f.stopBeforeSecondChunk()()
		result := other.startRead(t.Context(), 0)

		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		step := stepForChunks(1)
		step.Index = 60
		if err := f.read(ctx, step, func() {}); err == nil {
			t.Error("the read has succeeded, although the cache is full")
		}
		synctest.Wait()
		c.withLock(func() {
			if f.urgency > cachedir.Ahead {
				t.Errorf("the table still requests space with urgency %d", f.urgency)
			}
		})
		releaseInHolder()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}
