package local

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/arena"
)

// hookedArena wraps an Arena and calls a hook before each access. In an all-reduce, the hook runs after all ranks
// have entered the operation.
type hookedArena struct {
	arena.Arena
	before func()
}

func (h hookedArena) At(offset, n uint64) []float32 {
	h.before()
	return h.Arena.At(offset, n)
}

// SetReduceHook makes this rank call f in the middle of every subsequent all-reduce.
func (g *Group) SetReduceHook(f func()) {
	g.arenas = slices.Clone(g.arenas)
	g.arenas[0] = hookedArena{g.arenas[0], f}
}

// SetTimeout changes Config.Timeout after Join.
func (g *Group) SetTimeout(d time.Duration) { g.timeout = d }

// AllReduce must not return on a rank while another rank is still accessing its buffer, even after a timeout or a
// call to Fail.
func TestFailedAllReduceWaitsUntilBufferIsUnused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSharedState(2, time.Second)
		reducing, resume := make(chan struct{}), make(chan struct{})
		h.groups[1].SetReduceHook(func() {
			reducing <- struct{}{}
			<-resume
		})
		var waiting sync.WaitGroup
		var returned atomic.Bool
		for rank, g := range h.groups {
			v, err := g.Alloc(100)
			if err != nil {
				t.Fatal(err)
			}
			wait, err := g.AllReduce(t.Context(), v)
			if err != nil {
				t.Fatal(err)
			}
			waiting.Go(func() {
				wait()
				if rank == 0 {
					returned.Store(true)
				}
			})
		}
		<-reducing
		<-time.After(time.Minute)
		h.groups[0].Fail(errors.New("enough"))
		synctest.Wait()
		if returned.Load() {
			t.Error("AllReduce returned on rank 0 while rank 1 used its memory")
		}
		close(resume)
		waiting.Wait()
		if err := h.groups[0].Close(); err != nil {
			t.Errorf("Close returns %v, which was reported before", err)
		}
		if err := h.groups[1].Close(); err == nil || !strings.Contains(err.Error(), "rank 0 failed: enough") {
			t.Errorf("Close on rank 1 returns %v, want the error of rank 0", err)
		}
	})
}

// If the context is canceled while the ranks are entering AllGather, the call either succeeds on all ranks or fails
// on all ranks.
func TestCanceledAllGatherSucceedsOnAllRanksOrNone(t *testing.T) {
	enough := errors.New("enough")
	for trial := range 300 {
		ctx, cancel := context.WithCancelCause(t.Context())
		var succeeded atomic.Int32
		err := Spawn(t.Context(), 3, func(_ context.Context, g *Group) error {
			if g.Rank() == trial%3 {
				go cancel(enough)
			}
			_, err := g.AllGather(ctx, nil)
			if err == nil {
				succeeded.Add(1)
			}
			return err
		}).Wait()
		if n := succeeded.Load(); n != 0 && n != 3 || (n == 3) != (err == nil) {
			t.Fatalf("AllGather succeeded on %d of 3 ranks, and Spawn returns %v", n, err)
		}
		if err != nil && !errors.Is(err, enough) {
			t.Fatal(err)
		}
	}
}
