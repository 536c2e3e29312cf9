package caching_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/sampler"
)

const partRows, partBytes = 8000, 66_000 // rows and cached size of each file that writeEqualParts writes

// orderedTable pairs a table with the sampling order that was passed to its Follow method.
type orderedTable struct {
	*storage.Table
	epoch func(epoch, skip int) iter.Seq[batch.Step]
}

// openWithStreamingOrder opens the dataset at path for one rank of a distributed job. The rank's streaming order
// interleaves two files at a time, and takes 16 steps to finish them.
func openWithStreamingOrder(t *testing.T, path string, opts storage.Options, rank, world int) orderedTable {
	t.Helper()
	table, global := storagetest.MustOpen(t, path, opts), 1024*world
	order := sampler.Distributed{Order: sampler.Streaming(table.Units(), global, 2*world), Global: global, Rank: rank, World: world}
	if err := table.Follow(order.Batches().Epoch); err != nil {
		t.Fatal(err)
	}
	return orderedTable{table, order.Batches().Epoch}
}

// steps returns the steps of the first two epochs.
func (f orderedTable) steps() []batch.Step {
	return slices.AppendSeq(slices.Collect(f.epoch(0, 0)), f.epoch(1, 0))
}

// writeEqualParts writes n IDX files of partRows rows each, and returns their directory.
func writeEqualParts(t *testing.T, n int) string {
	return storagetest.WriteIDXFiles(t, slices.Repeat([]int{partRows}, n)...)
}

// checkCacheSizeLimit waits until all background goroutines are blocked. It then checks that the cache is within
// opts.CacheSize and, on Linux, that no evicted file is still open or mapped.
func checkCacheSizeLimit(t *testing.T, opts storage.Options) {
	t.Helper()
	synctest.Wait()
	if size := dirSize(opts.Cache); size > opts.CacheSize {
		t.Fatalf("the cache has %d bytes, its budget is %d", size, opts.CacheSize)
	}
	if runtime.GOOS != "linux" {
		return
	}
	if i := slices.IndexFunc(storagetest.OpenFilesUnder(t, opts.Cache), func(name string) bool { return strings.Contains(name, "deleted") }); i >= 0 {
		t.Fatalf("an evicted file still takes space: %s", storagetest.OpenFilesUnder(t, opts.Cache)[i])
	}
}

// A sampling order that keeps refetching evicted data causes a warning that reading is slow. Follow accepts this
// order because the data for its first steps fits in the cache.
func TestCacheThrashingCausesWarning(t *testing.T) {
	long.Test(t)
	defer storagetest.SetMaxEagerBytes(0)()
	var warned atomic.Bool
	table := storagetest.MustOpen(t, writeEqualParts(t, 24), storage.Options{Cache: t.TempDir(), CacheSize: 10 * partBytes, Warn: func(message string) {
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
		t.Error("got no warning that reading is slow")
	}
}

// Three tables that share a cache stay within its size limit together. They read in turn, like synchronized ranks,
// but at different rates. A warning is expected only if the cache is smaller than their combined working set.
func TestTablesShareCacheSizeLimit(t *testing.T) {
	long.Test(t)
	defer storagetest.SetMaxEagerBytes(0)()
	a, b := writeEqualParts(t, 12), writeEqualParts(t, 6)
	turns := storagetest.LongOrQuick(t, 60, 24)
	for _, parts := range []int64{4, 10} { // the combined working set is 6 parts
		synctest.Test(t, func(t *testing.T) {
			var warned atomic.Bool
			opts := storage.Options{Cache: t.TempDir(), CacheSize: parts*partBytes + partBytes/2, Warn: func(string) { warned.Store(true) }}
			tables := []orderedTable{openWithStreamingOrder(t, a, opts, 0, 2), openWithStreamingOrder(t, a, opts, 1, 2), openWithStreamingOrder(t, b, opts, 0, 1)}
			steps := [][]batch.Step{tables[0].steps(), tables[1].steps(), tables[2].steps()}
			for turn := range turns {
				for i, every := range []int{1, 2, 10} {
					if turn%every == 0 {
						storagetest.CheckIDXRows(t, tables[i].Table, steps[i][turn/every])
					}
				}
				checkCacheSizeLimit(t, opts)
			}
			if warned.Load() != (parts < 6) {
				t.Errorf("cache of %d parts: warned = %t, want a warning only below 6 parts", parts, warned.Load())
			}
		})
	}
}

// Four ranks share a cache, and each needs a large fraction of it for a single batch. They neither deadlock nor
// exceed the cache size limit.
func TestRanksSharingSmallCacheDoNotDeadlock(t *testing.T) {
	long.Test(t)
	defer storagetest.SetMaxEagerBytes(0)()
	dir := writeEqualParts(t, 16)
	opts := storage.Options{Cache: t.TempDir(), CacheSize: 9 * partBytes / 2, Warn: func(message string) {
		if strings.Contains(message, "exceeding its size limit") {
			t.Error(message)
		}
	}}
	var readers sync.WaitGroup
	for rank := range 4 {
		f := openWithStreamingOrder(t, dir, opts, rank, 4)
		for worker := range 2 {
			readers.Go(func() {
				for i, step := range f.steps() {
					if i%2 == worker {
						storagetest.CheckIDXRows(t, f.Table, step)
					}
				}
			})
		}
	}
	readers.Wait()
}

// When one dataset fills the cache, its data is evicted to make space for a second dataset. Both datasets remain
// readable.
func TestFullyCachedTableCanBeEvicted(t *testing.T) {
	a, b := writeEqualParts(t, 6), writeEqualParts(t, 6)
	synctest.Test(t, func(t *testing.T) {
		opts := storage.Options{Cache: t.TempDir(), CacheSize: 13 * partBytes / 2}
		first, second := openWithStreamingOrder(t, a, opts, 0, 1), openWithStreamingOrder(t, b, opts, 0, 1)
		for step := range first.epoch(0, 0) {
			storagetest.CheckIDXRows(t, first.Table, step)
			storagetest.CheckIDXRows(t, second.Table, step)
			checkCacheSizeLimit(t, opts)
		}
	})
}

// The cache evicts data left by an earlier run before data that the current rank needs. The rank can therefore read
// its second epoch after the source files are deleted.
func TestEarlierRunsAreEvictedFirst(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	dir := writeEqualParts(t, 12)
	opts := storage.Options{Cache: t.TempDir(), CacheSize: 17 * partBytes / 2}
	for rank := range 2 {
		f := openWithStreamingOrder(t, dir, opts, rank, 2)
		for _, step := range f.steps() {
			if rank == 1 && step.Epoch == 1 {
				os.RemoveAll(dir)
			}
			storagetest.CheckIDXRows(t, f.Table, step)
		}
		f.Close()
	}
}

func TestCacheRespectsMappedFileLimit(t *testing.T) {
	long.Test(t)
	needs.Linux(t, "/proc")
	defer storagetest.SetMaxEagerBytes(0)()
	t.Cleanup(storagetest.SetMaxFiles(16))
	dir, opts := writeEqualParts(t, 16), storage.Options{Cache: t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		f := openWithStreamingOrder(t, dir, opts, 0, 1)
		for step := range f.epoch(0, 0) {
			storagetest.CheckIDXRows(t, f.Table, step)
		}
		synctest.Wait()
		if names, size := storagetest.OpenFilesUnder(t, opts.Cache), dirSize(opts.Cache); len(names) > 16 || size < 16*8*partRows {
			t.Errorf("the cache has %d bytes, and these files are open: %q", size, names)
		}
		if f.Close(); len(storagetest.OpenFilesUnder(t, opts.Cache)) > 0 {
			t.Errorf("after Close: %q", storagetest.OpenFilesUnder(t, opts.Cache))
		}
	})
}

// Prefetching looks past steps that read no rows from the table. Empty steps are common in a mixture, where most
// steps may read from other datasets.
func TestPrefetchLooksPastEmptySteps(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	dir, opts := writeEqualParts(t, 8), storage.Options{Cache: t.TempDir()}
	stepAt := func(epoch, i int) batch.Step {
		if i%100 != 0 {
			return batch.Step{Epoch: epoch, Index: i}
		}
		return batch.Step{Epoch: epoch, Index: i, Samples: []int{(epoch%2*4 + i/100) * partRows}}
	}
	synctest.Test(t, func(t *testing.T) {
		table := storagetest.MustOpen(t, dir, opts)
		err := table.Follow(func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for i := skip; i < 400 && yield(stepAt(epoch, i)); i++ {
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range [][2]int{{1, 1}, {3, 4}, {4, 4}, {4, 4}} { // nothing is prefetched for the next epoch
			storagetest.CheckIDXRows(t, table, stepAt(0, 100*i))
			synctest.Wait()
			if n := len(storagetest.MustGlob(t, opts.Cache, "*", "*", "shards")); n < want[0] || n > want[1] {
				t.Errorf("after %d parts were read, %d are decoded, want %v", i+1, n, want)
			}
		}
	})
}

// Tables that share a cache download a shard only once, even if the Read that started the download is canceled.
func TestSharedShardIsDownloadedOnce(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	server := testserver.Dir(t, storagetest.WriteIDXFiles(t, 50_000, 50_000))
	opts := storage.Options{Cache: t.TempDir()}
	var tables []*storage.Table
	for range 4 {
		tables = append(tables, storagetest.MustOpen(t, server.URL+"/{000..001}.idx", opts))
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
		readers.Go(func() { storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{1}}) })
	}
	close(resume)
	readers.Wait()
	together := len(server.Requests(""))
	storagetest.CheckIDXRows(t, tables[0], batch.Step{Samples: []int{50_000}})
	if alone := len(server.Requests("")) - together; alone != together {
		t.Errorf("4 tables take %d requests for a shard, one takes %d", together, alone)
	}
}

// BenchmarkShare compares reading small rows from a table that has cached only one rank's half of the dataset with
// reading them from a fully cached table.
func BenchmarkShare(b *testing.B) {
	dir := b.TempDir()
	for i := range 128 {
		if err := parquet.WriteFile(filepath.Join(dir, fmt.Sprintf("%03d.parquet", i)), make([]struct{ X, Y int64 }, 20_000)); err != nil {
			b.Fatal(err)
		}
	}
	for name, small := range map[string]int64{"share": 0, "complete": 1 << 40} {
		defer storagetest.SetMaxEagerBytes(small)()
		table, err := storage.Open(dir, storage.Options{Cache: b.TempDir()})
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
