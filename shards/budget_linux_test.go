package shards_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

const partRows, partBytes = 8000, 66_000 // of writeParts, in the cache

// follower is a table with its order.
type follower struct {
	*shards.Table
	epoch func(epoch, skip int) iter.Seq[batch.Step]
}

// stream opens data for a rank that reads two parts at a time, each in 16 steps.
func stream(t *testing.T, path string, opts shards.Options, rank, world int) follower {
	t.Helper()
	table, global := open(t, path, opts), 1024*world
	order := sampler.Distributed{Order: sampler.Streaming(table.Units(), global, 2*world), Global: global, Rank: rank, World: world}
	if err := table.Follow(order.Batches().Epoch); err != nil {
		t.Fatal(err)
	}
	return follower{table, order.Batches().Epoch}
}

// steps returns the steps of the first two epochs.
func (f follower) steps() []batch.Step {
	return slices.AppendSeq(slices.Collect(f.epoch(0, 0)), f.epoch(1, 0))
}

func writeEqualParts(t *testing.T, n int) string {
	return writeParts(t, slices.Repeat([]int{partRows}, n)...)
}

// checkBudget waits until the tables rest, and checks the space that the cache takes.
func checkBudget(t *testing.T, opts shards.Options) {
	t.Helper()
	synctest.Wait()
	if size := sizeOf(opts.Cache); size > opts.CacheSize {
		t.Fatalf("the cache has %d bytes, its budget is %d", size, opts.CacheSize)
	}
	if i := slices.IndexFunc(held(t, opts.Cache), func(name string) bool { return strings.Contains(name, "deleted") }); i >= 0 {
		t.Fatalf("an evicted file still takes space: %s", held(t, opts.Cache)[i])
	}
}

// The first steps fit, so the order isn't refused.
func TestShuffleThatRefetchesWarns(t *testing.T) {
	defer shards.SetSmall(0)()
	var warned atomic.Bool
	table := open(t, writeEqualParts(t, 24), shards.Options{Cache: t.TempDir(), CacheSize: 10 * partBytes, Warn: func(message string) {
		warned.CompareAndSwap(false, strings.Contains(message, "reading is slow"))
	}})
	epoch := func(epoch, skip int) iter.Seq[batch.Step] {
		return func(yield func(batch.Step) bool) {
			for i := skip; i < 240 && yield(batch.Step{Epoch: epoch, Index: i, Samples: []int{i%24*partRows + i}}); i++ {
			}
		}
	}
	if err := table.Follow(epoch); err != nil {
		t.Fatal(err)
	}
	for step := range epoch(0, 0) {
		b, err := table.Read(t.Context(), step)
		if err != nil {
			t.Fatal(err)
		}
		b.Release()
	}
	if !warned.Load() {
		t.Error("no warning")
	}
}

// Tables take turns, as ranks do that wait for each other. Some are slower, or stand still.
func TestOneBudgetForAll(t *testing.T) {
	defer shards.SetSmall(0)()
	a, b := writeEqualParts(t, 12), writeEqualParts(t, 6)
	for _, parts := range []int64{4, 10} { // the tables read 6 at a time
		synctest.Test(t, func(t *testing.T) {
			var warned atomic.Bool
			opts := shards.Options{Cache: t.TempDir(), CacheSize: parts*partBytes + partBytes/2, Warn: func(string) { warned.Store(true) }}
			tables := []follower{stream(t, a, opts, 0, 2), stream(t, a, opts, 1, 2), stream(t, b, opts, 0, 1)}
			steps := [][]batch.Step{tables[0].steps(), tables[1].steps(), tables[2].steps()}
			for turn := range sized(60, 24) {
				for i, every := range []int{1, 2, 10} {
					if turn%every == 0 {
						checkRows(t, tables[i].Table, steps[i][turn/every])
					}
				}
				checkBudget(t, opts)
			}
			if warned.Load() != (parts < 6) {
				t.Errorf("room for %d parts: warned: %t", parts, warned.Load())
			}
		})
	}
}

// Ranks that each need most of the cache for one batch don't block each other.
func TestRanksCompete(t *testing.T) {
	defer shards.SetSmall(0)()
	dir := writeEqualParts(t, 16)
	opts := shards.Options{Cache: t.TempDir(), CacheSize: 9 * partBytes / 2, Warn: func(message string) {
		if strings.Contains(message, "exceeding its size limit") {
			t.Error(message)
		}
	}}
	var readers sync.WaitGroup
	for rank := range 4 {
		f := stream(t, dir, opts, rank, 4)
		for worker := range 2 {
			readers.Go(func() {
				for i, step := range f.steps() {
					if i%2 == worker {
						checkRows(t, f.Table, step)
					}
				}
			})
		}
	}
	readers.Wait()
}

// A data set that has filled the cache gives room to the next one, and both stay readable.
func TestCompleteTableGivesRoom(t *testing.T) {
	a, b := writeEqualParts(t, 6), writeEqualParts(t, 6)
	synctest.Test(t, func(t *testing.T) {
		opts := shards.Options{Cache: t.TempDir(), CacheSize: 13 * partBytes / 2}
		first, second := stream(t, a, opts, 0, 1), stream(t, b, opts, 0, 1)
		for step := range first.epoch(0, 0) {
			checkRows(t, first.Table, step)
			checkRows(t, second.Table, step)
			checkBudget(t, opts)
		}
	})
}

// What an earlier run has left is evicted before the share of this one.
func TestShareStays(t *testing.T) {
	defer shards.SetSmall(0)()
	dir := writeEqualParts(t, 12)
	opts := shards.Options{Cache: t.TempDir(), CacheSize: 17 * partBytes / 2}
	for rank := range 2 {
		f := stream(t, dir, opts, rank, 2)
		for _, step := range f.steps() {
			if rank == 1 && step.Epoch == 1 {
				os.RemoveAll(dir)
			}
			checkRows(t, f.Table, step)
		}
		f.Close()
	}
}

func TestFewPartsAreMapped(t *testing.T) {
	defer shards.SetSmall(0)()
	t.Cleanup(shards.SetMaxFiles(16))
	dir, opts := writeEqualParts(t, 16), shards.Options{Cache: t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		f := stream(t, dir, opts, 0, 1)
		for step := range f.epoch(0, 0) {
			checkRows(t, f.Table, step)
		}
		synctest.Wait()
		if names, size := held(t, opts.Cache), sizeOf(opts.Cache); len(names) > 16 || size < 16*8*partRows {
			t.Errorf("the cache has %d bytes, and these files are open: %q", size, names)
		}
		if f.Close(); len(held(t, opts.Cache)) > 0 {
			t.Errorf("after Close: %q", held(t, opts.Cache))
		}
	})
}

// In a mixture, most steps may read other tables.
func TestFetchAheadOverEmptySteps(t *testing.T) {
	defer shards.SetSmall(0)()
	dir, opts := writeEqualParts(t, 8), shards.Options{Cache: t.TempDir()}
	stepAt := func(epoch, i int) batch.Step {
		if i%100 != 0 {
			return batch.Step{Epoch: epoch, Index: i}
		}
		return batch.Step{Epoch: epoch, Index: i, Samples: []int{(epoch%2*4 + i/100) * partRows}}
	}
	synctest.Test(t, func(t *testing.T) {
		table := open(t, dir, opts)
		err := table.Follow(func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for i := skip; i < 400 && yield(stepAt(epoch, i)); i++ {
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range [][2]int{{1, 1}, {3, 4}, {4, 4}, {4, 4}} { // and none of the next epoch
			checkRows(t, table, stepAt(0, 100*i))
			synctest.Wait()
			if n := len(matches(t, opts.Cache, "*", "*", "shards")); n < want[0] || n > want[1] {
				t.Errorf("after %d parts were read, %d are decoded, want %v", i+1, n, want)
			}
		}
	})
}

// Ranks download a shard once, also if the first one to ask has given up.
func TestSharedShard(t *testing.T) {
	defer shards.SetSmall(0)()
	server := testserver.Dir(t, writeParts(t, 50_000, 50_000))
	opts := shards.Options{Cache: t.TempDir()}
	var tables []*shards.Table
	for range 4 {
		tables = append(tables, open(t, server.URL+"/{000..001}.idx", opts))
	}
	ctx, cancel := context.WithCancel(t.Context())
	resume := make(chan struct{})
	server.SetFault(testserver.Hook(func(http.ResponseWriter, *http.Request) {
		cancel()
		<-resume
	}))
	if _, err := tables[0].Read(ctx, batch.Step{Samples: []int{0}}); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled Read: %v", err)
	}
	var readers sync.WaitGroup
	for _, table := range tables {
		readers.Go(func() { checkRows(t, table, batch.Step{Samples: []int{1}}) })
	}
	close(resume)
	readers.Wait()
	together := len(server.Requests(""))
	checkRows(t, tables[0], batch.Step{Samples: []int{50_000}})
	if alone := len(server.Requests("")) - together; alone != together {
		t.Errorf("4 tables take %d requests for a shard, one takes %d", together, alone)
	}
}

// BenchmarkShare reads the same small rows from a table that has half of its parts, and all.
func BenchmarkShare(b *testing.B) {
	dir := b.TempDir()
	for i := range 128 {
		if err := parquet.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d.parquet", i)), make([]struct{ X, Y int64 }, 20_000)); err != nil {
			b.Fatal(err)
		}
	}
	for name, small := range map[string]int64{"share": 0, "complete": 1 << 40} {
		defer shards.SetSmall(small)()
		table, err := shards.Open(dir, shards.Options{Cache: b.TempDir()})
		if err != nil {
			b.Fatal(err)
		}
		defer table.Close()
		for _, size := range []int{16, 4096} {
			order := sampler.Distributed{Order: sampler.Streaming(table.Units(), 2*size, 0), Global: 2 * size, World: 2}
			steps := slices.Collect(order.Batches().Epoch(0, 0))
			read := func(n int) {
				for i := range n {
					rows, err := table.Read(b.Context(), steps[i%len(steps)])
					if err != nil {
						b.Fatal(err)
					}
					rows.Release()
				}
			}
			read(len(steps))
			b.Run(fmt.Sprint(name, "/", size), func(b *testing.B) { read(b.N) })
		}
	}
}
