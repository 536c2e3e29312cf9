package loader_test

import (
	"context"
	"errors"
	"iter"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
)

type smallResult int

func (smallResult) Bytes() int { return 8 }

// Map retains only a few input items, even after occasional slow items have made it prefetch many more of the small
// results.
func TestMapBoundsRetainedInputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var items [400]weak.Pointer[[64]int]
		var made atomic.Int64
		source := func(context.Context) iter.Seq2[*[64]int, error] {
			return func(yield func(*[64]int, error) bool) {
				for i := range items {
					item := &[64]int{i}
					items[i] = weak.Make(item)
					if made.Add(1); !yield(item, nil) {
						return
					}
				}
			}
		}
		prepare := func(_ context.Context, item *[64]int) (smallResult, error) {
			if item[0]%40 == 20 || item[0] > 300 {
				time.Sleep(time.Minute)
			}
			return smallResult(item[0]), nil
		}
		for i := range loader.Map(t.Context(), source, prepare, loader.Config{Workers: 2}) {
			if time.Sleep(time.Second); i != 320 {
				continue
			}
			synctest.Wait()
			runtime.GC()
			held := 0
			for _, item := range items[:made.Load()] {
				if item.Value() != nil {
					held++
				}
			}
			if held > 8 {
				t.Errorf("Map holds %d items", held)
			}
		}
	})
}

func TestMapCallbackCanMoveBatchToPinnedMemory(t *testing.T) {
	for _, owner := range []string{"the source", "the source, with Retain", "prepare"} {
		host := pinned.NewHost()
		pool := pinned.NewPool(host, pinned.PoolConfig{Poison: true})
		var made []*batch.Batch
		source := func(context.Context) iter.Seq2[*batch.Batch, error] {
			return func(yield func(*batch.Batch, error) bool) {
				for i := range 50 {
					b, err := batch.From(batch.Step{Samples: []int{i}}, batch.Values("x", []int{i}))
					made = append(made, b)
					if yield(b, err); owner != "prepare" {
						b.Release()
					}
				}
			}
		}
		pin := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
			if owner == "the source, with Retain" {
				b.Retain()
			}
			return b.Move(pool)
		}
		for b, err := range loader.Map(t.Context(), source, pin, loader.Config{}) {
			if err != nil || batch.View[int64](b.Column("x"))[0] != int64(b.Samples[0]) || pool.Stats().InUse == 0 {
				t.Errorf("owner %q: got batch %v and error %v, want an intact batch in pool memory", owner, b, err)
			}
		}
		kept := slices.ContainsFunc(made, func(b *batch.Batch) bool { return b.Slab != nil })
		if err := errors.Join(pool.Close(), host.Close()); err != nil || kept {
			t.Errorf("owner %q: Close returned %v; source batch leaked: %t", owner, err, kept)
		}
	}
}
