package caching_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// Small files with many columns share chunks in the cache. Each is still a shard of its own, because saved states
// depend on the shards.
func TestSmallFilesTakeLittleMoreCacheThanOneFile(t *testing.T) {
	csvLine := func(columns int, format string, first int) string {
		cells := make([]string, columns)
		for i := range cells {
			cells[i] = fmt.Sprintf(format, first+i)
		}
		return strings.Join(cells, ",") + "\n"
	}
	for _, c := range []struct {
		name, suffix, header string
		files                int
		row                  func(file int) string
	}{
		{"many wide files", ".csv", csvLine(150, "c%d", 0), 100, func(i int) string { return csvLine(150, "%d", i) }},
		{"a few very wide files", ".csv", csvLine(1000, "c%d", 0), 12, func(i int) string { return csvLine(1000, "%d", i) }},
		{"a key of its own in each file", ".jsonl", "", 120, func(i int) string { return fmt.Sprintf("{\"id\": %d, \"k%d\": 1}\n", i, i) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			files, all, wantShards := map[string]string{}, c.header, []int(nil)
			for i := range c.files {
				rows := strings.Repeat(c.row(i), 1+i%2)
				files[fmt.Sprintf("%03d%s", i, c.suffix)] = c.header + rows
				all, wantShards = all+rows, append(wantShards, 1+i%2)
			}
			open := func(path string) (table *storage.Table, cacheBytes int64) {
				opts := storage.Options{Cache: t.TempDir(), Nulls: true, Warn: func(string) {}}
				table = storagetest.MustOpen(t, path, opts)
				readAll, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
				if err != nil {
					t.Fatal(err)
				}
				readAll.Release()
				for _, name := range storagetest.MustGlob(t, opts.Cache, "*", "*", "shards*", "*") {
					if info, err := os.Stat(name); err == nil {
						cacheBytes += info.Size()
					}
				}
				return table, cacheBytes
			}
			want, oneFileBytes := open(storagetest.WriteFiles(t, t.TempDir(), map[string]string{"all" + c.suffix: all}))
			dir, index := storagetest.WriteFiles(t, t.TempDir(), files), filepath.Join(t.TempDir(), "table.index")
			if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{Options: storage.Options{Warn: func(string) {}}}); err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{dir, index} {
				got, bytes := open(path)
				if bytes == 0 || bytes > 4*oneFileBytes {
					t.Errorf("%s takes %d bytes of cache, and one file with its rows takes %d", path, bytes, oneFileBytes)
				}
				if !slices.Equal(got.Rows(), wantShards) {
					t.Errorf("the shards of %s have %v rows, want %v", path, got.Rows(), wantShards)
				}
				for row := 0; row < want.Len(); row += 7 {
					if a, b := storagetest.FormatRow(t, got, row, nil), storagetest.FormatRow(t, want, row, nil); a != b {
						t.Fatalf("row %d of %s is\n%s, want\n%s", row, path, a, b)
					}
				}
				if name := got.File(15); !strings.HasSuffix(name, "010"+c.suffix) {
					t.Errorf("row 15 of %s is in %s, want file 010", path, name)
				}
			}
		})
	}
}

// With SkipBad, a missing file of an index costs only its own rows, even if an earlier run has merged the small files.
func TestMissingSmallFileLosesOnlyItsOwnRows(t *testing.T) {
	const numFiles, missing = 12, 5
	names := make([]string, 1000)
	for i := range names {
		names[i] = fmt.Sprint("c", i)
	}
	files := map[string]string{}
	for i := range numFiles {
		files[fmt.Sprintf("%03d.csv", i)] = fmt.Sprintf("%s\n%d%s\n", strings.Join(names, ","), i, strings.Repeat(",0", len(names)-1))
	}
	dir, index := storagetest.WriteFiles(t, t.TempDir(), files), filepath.Join(t.TempDir(), "table.index")
	opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}}
	if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{Options: storage.Options{Warn: opts.Warn}}); err != nil {
		t.Fatal(err)
	}
	storagetest.MustOpen(t, index, opts).Close()
	if err := os.Remove(filepath.Join(dir, fmt.Sprintf("%03d.csv", missing))); err != nil {
		t.Fatal(err)
	}
	opts.SkipBad = 1
	table := storagetest.MustOpen(t, index, opts)
	_, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if lost, ok := errors.AsType[*storage.LostError](err); !ok || lost.First != missing || lost.End != missing+1 {
		t.Fatalf("got the error %#v, want only row %d to be lost", err, missing)
	}
	for _, row := range []int{missing - 1, missing + 1} {
		if got := storagetest.ReadInt64Column(t, table, "c0", row); got[0] != int64(row) {
			t.Errorf("row %d has the value %d", row, got[0])
		}
	}
}

// With SkipBad, each small file of an index is a separate chunk. The chunks share their schema, but not their nulls.
func TestSeparateSmallChunksShareTheirSchema(t *testing.T) {
	if os.Getenv("IS_HEAP_TEST_CHILD") == "" { // the goroutines of other tests would change the size of the heap
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		child.Env = append(os.Environ(), "IS_HEAP_TEST_CHILD=1")
		if output, err := child.CombinedOutput(); err != nil || !strings.Contains(string(output), "--- PASS") {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	const numFiles, numColumns, withNull = 40, 300, 17
	names := make([]string, numColumns)
	for i := range names {
		names[i] = fmt.Sprint("c", i)
	}
	files := map[string]string{}
	for i := range numFiles {
		first := fmt.Sprint(i)
		if i == withNull {
			first = ""
		}
		files[fmt.Sprintf("%03d.csv", i)] = fmt.Sprintf("%s\n%s%s\n", strings.Join(names, ","), first, strings.Repeat(",0", numColumns-1))
	}
	dir, index := storagetest.WriteFiles(t, t.TempDir(), files), filepath.Join(t.TempDir(), "table.index")
	opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}, SkipBad: 1, Fill: map[string]float64{"c0": -1}}
	if _, err := storage.WriteIndex(dir, index, storage.IndexOptions{Options: storage.Options{Warn: opts.Warn}}); err != nil {
		t.Fatal(err)
	}
	table := storagetest.MustOpen(t, index, opts)
	// Background work would change the size of the heap. So the rows are read backwards, which prevents prefetching, and
	// the last file stays unread, which prevents mapping all chunks as one table.
	heapAfterRows := func(first, end int) int64 {
		for row := end - 1; row >= first; row-- {
			want := int64(row)
			if row == withNull {
				want = -1
			}
			if got := storagetest.ReadInt64Column(t, table, "c0", row); got[0] != want {
				t.Errorf("row %d has the value %d, want %d", row, got[0], want)
			}
		}
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // the buffers in a sync.Pool survive one collection
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := heapAfterRows(0, 1)
	perColumn := (heapAfterRows(1, numFiles-1) - before) / (numFiles - 2) / numColumns
	t.Logf("%d bytes per column", perColumn)
	if perColumn > 500 {
		t.Errorf("each column of each file takes %d bytes, want at most 500", perColumn)
	}
}
