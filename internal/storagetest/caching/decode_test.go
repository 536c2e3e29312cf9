package caching_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	"github.com/shardfeed/shardfeed/sampler"
)

// A lazily decoded table returns the correct rows whether its cache is cold, warm, truncated or deleted.
func TestLazyDecodingReturnsCorrectRows(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	rows := []int{5, 1, 30, 7, 12, 100, 3, 3}
	opts := storage.Options{Cache: t.TempDir()}
	dir := storagetest.WriteIDXFiles(t, rows...)
	order := rand.New(rand.NewPCG(1, 2)).Perm(161)
	for range 3 { // the first iteration decodes on demand, and later ones use the cache
		table := storagetest.MustOpen(t, dir, opts)
		if table.Len() != 161 || !slices.Equal(table.Rows(), rows) {
			t.Fatalf("got %d rows in shards of %v, want 161 in shards of %v", table.Len(), table.Rows(), rows)
		}
		for i := 0; i < 161; i += 7 {
			storagetest.CheckIDXRows(t, table, batch.Step{Samples: order[i : i+7]})
		}
		if _, err := table.Read(t.Context(), batch.Step{Samples: []int{161}}); err == nil {
			t.Error("reading the out-of-range row 161 succeeded")
		}
		if err := table.Close(); err != nil {
			t.Fatal(err)
		}
	}
	// A system crash may leave truncated files in the cache.
	files, err := filepath.Glob(filepath.Join(opts.Cache, "*", "*", "shards", "part-00000.arrow"))
	if err != nil || len(files) < len(rows) {
		t.Fatalf("cached shards = %q, error %v; want one per file", files, err)
	}
	if err := os.Truncate(files[3], 100); err != nil {
		t.Fatal(err)
	}
	checkIDXDataset(t, dir, opts, batch.Step{Samples: order})

	// The cache directory may be deleted at any time. On Windows, the mapped files remain.
	table := storagetest.MustOpen(t, dir, opts)
	if err := os.RemoveAll(opts.Cache); err != nil && !disk.MayBeInUse(err) {
		t.Fatal(err)
	}
	storagetest.CheckIDXRows(t, table, batch.Step{Samples: order})
	if runtime.GOOS == "windows" { // a mapped file cannot be replaced
		table.Close()
	}
	storagetest.CheckIDXRows(t, storagetest.MustOpen(t, dir, opts), batch.Step{Samples: order})
}

// Reading continues if another process removes the dataset's cache entry. The entry's metadata is recreated, so that
// later runs can find the newly decoded data.
func TestReadSurvivesCacheEntryRemoval(t *testing.T) {
	needs.ChangingOpenFiles(t)
	defer storagetest.SetMaxEagerBytes(0)()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // limit prefetching to a few parts
	rows, opts := slices.Repeat([]int{100}, 50), storage.Options{Cache: t.TempDir(), CacheSize: 10_000}
	table := storagetest.MustOpen(t, storagetest.WriteIDXFiles(t, rows...), opts)
	storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{0}})
	names := func() []string {
		all, err := filepath.Glob(filepath.Join(opts.Cache, "*", "about.json"))
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	for _, name := range names() {
		_ = os.RemoveAll(filepath.Dir(name)) // may fail for a part that is being decoded, as it would in another process
	}
	for row := 4999; row > 0; row -= 500 {
		storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{row}})
	}
	if got := names(); len(got) != 1 {
		t.Errorf("metadata files in the cache = %q, want 1", got)
	}
}

// millis is a Parquet row with a timestamp in milliseconds.
type millis struct {
	When int64 `parquet:"when,timestamp(millisecond)"`
}

// micros is a Parquet row with a timestamp in microseconds.
type micros struct {
	When int64 `parquet:"when,timestamp(microsecond)"`
}

// If Parquet files store a timestamp column in different units, all values are converted to the finest unit. A value
// that overflows is an error.
func TestMixedTimestampUnitsAreUnified(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(
		parquet.WriteFile(filepath.Join(dir, "0.parquet"), []millis{{1000}, {-2000}}),
		parquet.WriteFile(filepath.Join(dir, "1.parquet"), []micros{{1}, {3_000_000}}),
	)
	if err != nil {
		t.Fatal(err)
	}
	opts := storage.Options{Cache: t.TempDir()}
	b, err := storagetest.MustOpen(t, dir, opts).Read(t.Context(), batch.Step{Samples: []int{0, 1, 2, 3}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("when")); !slices.Equal(got, []int64{1_000_000, -2_000_000, 1, 3_000_000}) {
		t.Errorf("timestamps = %v, want [1000000 -2000000 1 3000000]", got)
	}
	if err := parquet.WriteFile(filepath.Join(dir, "2.parquet"), []millis{{1 << 60}}); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(dir, opts); err == nil || !strings.Contains(err.Error(), `column "when" mixes time units 1ms and 1µs, and some values are out of range`) {
		t.Errorf("Open error = %v, want a timestamp overflow", err)
	}
}

// floatList is a Parquet row with a list of nullable floats.
type floatList struct {
	X []*float64 `parquet:"x,list"`
}

// A null list element in a Parquet file is an error unless Options.Fill replaces it, as in Arrow files.
func TestParquetNullListElementRequiresFill(t *testing.T) {
	name, one := filepath.Join(t.TempDir(), "a.parquet"), 1.5
	if err := parquet.WriteFile(name, []floatList{{[]*float64{&one}}, {nil}, {[]*float64{&one, nil, &one}}}, parquet.MaxRowsPerRowGroup(2)); err != nil {
		t.Fatal(err)
	}
	opts := storage.Options{Cache: t.TempDir()}
	if _, err := storage.Open(name, opts); err == nil || !strings.Contains(err.Error(), `column "x"`) || !strings.Contains(err.Error(), "found 1 null, the first in row 0") {
		t.Errorf("a null in a list: %v", err)
	}
	opts.Fill = map[string]float64{"x": -1}
	b, err := storagetest.MustOpen(t, name, opts).Read(t.Context(), batch.Step{Samples: []int{2, 1, 0}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[float64](b.Column("x")); !slices.Equal(got, []float64{1.5, -1, 1.5, 1.5}) {
		t.Errorf("values = %v, want [1.5 -1 1.5 1.5]", got)
	}
}

// The error for a null value reports the row number within the file, not within the record batch.
func TestNullErrorReportsRowNumberInFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shards")
	w, err := write.Create(dir, write.WriterConfig{RowsPerBatch: 50})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()
	null := make([]bool, 200)
	null[170] = true
	if err := errors.Join(w.WriteNulls([]batch.Column{batch.Values("x", make([]int64, 200))}, [][]bool{null}), w.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(dir, storage.Options{}); err == nil || !strings.Contains(err.Error(), `part-00000.arrow: column "x": found 1 null, the first in row 170`) {
		t.Errorf("a null in row 170: %v", err)
	}
}

// When the cache needs space, it removes incomplete entries that killed processes left behind. It keeps recent
// entries and unrelated directories.
func TestCacheEvictsAbandonedEntries(t *testing.T) {
	cache, old := t.TempDir(), time.Now().Add(-48*time.Hour)
	for _, name := range []string{"csv-0123456789abcdef", "csv-00000000deadbeef", "photos", "trip-0123456789abcdef"} {
		if err := os.MkdirAll(filepath.Join(cache, name, "00000"), 0o777); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(name, "csv-") {
			const tag = "Signature: 8a477f597d28d172789f06886806bc55\n# shardfeed made this cache, and can make it again.\n"
			if err := os.WriteFile(filepath.Join(cache, name, "CACHEDIR.TAG"), []byte(tag), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		if name != "csv-00000000deadbeef" { // this entry is recent, as if another process were still writing it
			if err := os.Chtimes(filepath.Join(cache, name), old, old); err != nil {
				t.Fatal(err)
			}
		}
	}
	storagetest.MustOpen(t, storagetest.WriteIDXFiles(t, 3), storage.Options{Cache: cache, CacheSize: 1})
	got, err := filepath.Glob(filepath.Join(cache, "[^i.]*"))
	if err != nil || len(got) != 3 || slices.Contains(got, filepath.Join(cache, "csv-0123456789abcdef")) {
		t.Errorf("cache directories = %q, error %v; want only csv-0123456789abcdef removed", got, err)
	}
}

// A dataset that is larger than the cache can be read in an interleaved order, and the cache stays near its size
// limit. Follow rejects a full shuffle, which would need all files at once.
func TestReadDatasetLargerThanCache(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	rows := slices.Repeat([]int{3000}, 20)
	dir := storagetest.WriteIDXFiles(t, rows...)
	opts := storage.Options{Cache: t.TempDir(), CacheSize: 200_000} // each part takes 24 KB
	order := sampler.Distributed{Order: sampler.Interleaved(rows, 2), Global: 100}
	table := storagetest.MustOpen(t, dir, opts)
	if err := table.Follow(order.Batches().Epoch); err != nil {
		t.Fatal(err)
	}
	for epoch := range 3 {
		for step := range order.Batches().Epoch(epoch, 0) {
			storagetest.CheckIDXRows(t, table, step)
		}
		if size := dirSize(opts.Cache); size > 300_000 {
			t.Errorf("cache size = %d bytes, want at most 300000", size)
		}
	}
	table = storagetest.MustOpen(t, dir, opts)
	storagetest.CheckIDXRows(t, table, batch.Step{Samples: firstRowIndexes(rows)}) // needs all parts at once
	for range 10 {
		storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{0}})
	}
	if size := dirSize(opts.Cache); size > 300_000 {
		t.Errorf("cache size = %d bytes, want at most 300000", size)
	}
	large := sampler.Distributed{Order: order.Order, Global: 6000}
	if err := storagetest.MustOpen(t, dir, opts).Follow(large.Batches().Epoch); err != nil {
		t.Errorf("Follow rejected an order that needs only two parts per step: %v", err)
	}
	order.Order = sampler.Shuffled(60_000)
	err := storagetest.MustOpen(t, dir, opts).Follow(order.Batches().Epoch)
	if err == nil || !strings.Contains(err.Error(), "order streaming") {
		t.Errorf("a shuffled order needs more than the cache has room for: %v", err)
	}
}

// firstRowIndexes returns the index of the first row in each file, given the files' row counts.
func firstRowIndexes(rows []int) (first []int) {
	row := 0
	for _, n := range rows {
		first, row = append(first, row), row+n
	}
	return first
}

// dirSize returns the total size of the files under dir.
func dirSize(dir string) (bytes int64) {
	filepath.WalkDir(dir, func(_ string, e os.DirEntry, err error) error {
		if err != nil {
			return nil // the file was removed concurrently
		}
		if info, err := e.Info(); err == nil && !e.IsDir() {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

// Two ranks that share a cache on a small disk never use more space together than the disk has.
func TestSharedCacheStaysWithinDiskCapacity(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // each rank prefetches one part
	const size = 300_000
	opts := storage.Options{Cache: t.TempDir()}
	// restored after the tables are closed
	t.Cleanup(storagetest.SetDiskFree(func(string) (int64, int64) { return max(0, size-dirSize(opts.Cache)), size }))
	// Each part takes 10 KB.
	rows := slices.Repeat([]int{1000}, 60)
	dir := storagetest.WriteIDXFiles(t, rows...)
	var tables []*storage.Table
	for rank := range 2 {
		order := sampler.Distributed{Order: sampler.Interleaved(rows, 2), Global: 40, Rank: rank, World: 2}
		tables = append(tables, storagetest.MustOpen(t, dir, opts))
		if err := tables[rank].Follow(order.Batches().Epoch); err != nil {
			t.Fatal(err)
		}
	}
	for step := range storagetest.LongOrQuick(t, 600, 150) {
		for rank, table := range tables {
			order := sampler.Distributed{Order: sampler.Interleaved(rows, 2), Global: 40, Rank: rank, World: 2}
			for step := range order.Batches().Epoch(0, step) {
				storagetest.CheckIDXRows(t, table, step)
				break
			}
		}
		if used := dirSize(opts.Cache); used > size {
			t.Fatalf("step %d: the cache has %d bytes", step, used)
		}
	}
}

// If the disk is full, Read waits for other processes to free space. If the disk stays full, Read returns ENOSPC with
// advice on how to fix the problem.
func TestReadWaitsForFreeDiskSpace(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	var full atomic.Int64 // number of remaining calls that report a full disk
	t.Cleanup(storagetest.SetDiskFree(func(string) (int64, int64) {
		if full.Add(-1) >= 0 {
			return 0, 1 << 30
		}
		return 1 << 29, 1 << 30
	}))
	dir := storagetest.WriteIDXFiles(t, 5, 5)
	for _, times := range storagetest.SubsampleUnlessLong(t, []int64{5, math.MaxInt64}) {
		synctest.Test(t, func(t *testing.T) {
			full.Store(0)
			table := storagetest.MustOpen(t, dir, storage.Options{Cache: t.TempDir()})
			full.Store(times)
			if times == 5 {
				storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{7}})
			} else if _, err := table.Read(t.Context(), batch.Step{Samples: []int{7}}); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "free some space, or set SHARDFEED_CACHE") {
				t.Errorf("a full disk: %v", err)
			}
		})
	}
}

func TestDecodingReportsTruncationAndCancellation(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	dir := storagetest.WriteIDXFiles(t, 5, 5)
	name := slashpath.Join(dir, "001.idx")
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, text[:len(text)-9], 0o666); err != nil {
		t.Fatal(err)
	}
	table := storagetest.MustOpen(t, dir, storage.Options{Cache: t.TempDir()})
	storagetest.CheckIDXRows(t, table, batch.Step{Samples: []int{4, 0}})
	for range 2 {
		if _, err := table.Read(t.Context(), batch.Step{Samples: []int{4, 5}}); err == nil || !strings.Contains(err.Error(), name+": row 3: the file is truncated") {
			t.Errorf("a truncated file: %v", err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := storage.Open(dir, storage.Options{Cache: t.TempDir(), Context: ctx}); !errors.Is(err, context.Canceled) {
		t.Errorf("Open error = %v, want context.Canceled", err)
	}
}

func TestOpenReturnsSplitErrorForMultipleSplits(t *testing.T) {
	dir := storagetest.WriteIDXFiles(t, 2, 2, 2)
	for from, to := range map[string]string{"000.idx": "train-0.idx", "001.idx": "train-1.idx", "002.idx": "test-0.idx"} {
		if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	opts := storage.Options{Cache: t.TempDir()}
	_, err := storage.Open(dir, opts)
	split, ok := errors.AsType[*storage.SplitError](err)
	if !ok || len(split.Splits) != 2 {
		t.Fatalf("training and test data are mixed: %v", err)
	}
	if n := storagetest.MustOpen(t, split.Splits["train"], opts).Len(); n != 4 {
		t.Errorf("the training data has %d rows", n)
	}
}

// Open detects train, validation and test splits even if the directory also contains files that belong to no split.
func TestSplitsAreDetectedAmongUnrelatedFiles(t *testing.T) {
	for _, c := range []struct {
		names string
		want  int // number of splits
	}{
		{"train.csv test.csv sample_submission.csv", 2},
		{"00.csv val.csv test.csv", 2},
		{"train/0.csv test/0.csv notes/0.csv", 2},
		{"train.csv more.csv", 0},
		{"train test more", 2},
	} {
		dir := t.TempDir()
		for name := range strings.FieldsSeq(c.names) {
			name = filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte("a,b\n1,2\n"), 0o666)); err != nil {
				t.Fatal(err)
			}
		}
		table, err := storage.Open(dir, storage.Options{Cache: t.TempDir()})
		if err == nil {
			table.Close()
		}
		split, ok := errors.AsType[*storage.SplitError](err)
		if ok != (c.want > 0) || ok && len(split.Splits) != c.want || !ok && err != nil {
			t.Errorf("%s: Open error = %v, want %d splits", c.names, err, c.want)
		}
	}
}

// A column that contains numbers in one CSV file and text in another is read as text in both, so "007" keeps its
// zeros. The result is the same after one file's cached data is deleted.
func TestColumnTypesAreUnifiedAcrossFiles(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	dir, opts := t.TempDir(), storage.Options{Cache: t.TempDir()}
	for name, text := range map[string]string{"a.csv": "zip,n\n007,1\n", "b.csv": "zip,n\nK1A,2.5\n", "c.csv": "zip,n\ntrue,3\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		table := storagetest.MustOpen(t, dir, opts)
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2}})
		if err != nil {
			t.Fatal(err)
		}
		if zip, n := string(b.Column("zip").Data), batch.View[float64](b.Column("n")); zip != "007K1Atrue" || !slices.Equal(n, []float64{1, 2.5, 3}) {
			t.Errorf("zip = %q, n = %v; want 007K1Atrue and [1 2.5 3]", zip, n)
		}
		b.Release()
		if err := table.Close(); err != nil {
			t.Fatal(err)
		}
		parts, err := filepath.Glob(filepath.Join(opts.Cache, "*", "00000*"))
		if err != nil || len(parts) == 0 {
			t.Fatalf("the cache has no part: %v", err)
		}
		for _, part := range parts {
			if err := os.RemoveAll(part); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestSkipBadSkipsMalformedRowsUpToLimit(t *testing.T) {
	name := filepath.Join(t.TempDir(), "data.jsonl")
	if err := os.WriteFile(name, []byte("{\"a\": 1}\n{\"a\": 2, \"b\": \"x\", oh}\n{\"a\": 3}\nno\n{\"a\": 5}\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	var skipped []string
	opts := storage.Options{Cache: t.TempDir(), SkipBad: 2, Skipped: func(err error) { skipped = append(skipped, err.Error()) }}
	table := storagetest.MustOpen(t, name, opts)
	b, err := table.Read(t.Context(), batch.Step{Samples: []int{0, 1, 2}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("a")); table.Len() != 3 || !slices.Equal(got, []int64{1, 3, 5}) {
		t.Errorf("got %d rows with values %v, want [1 3 5]", table.Len(), got)
	}
	if len(skipped) != 2 || !strings.HasPrefix(skipped[0], filepath.ToSlash(name)+": row 1: line 2: ") ||
		!strings.HasPrefix(skipped[1], filepath.ToSlash(name)+": row 3: line 4: ") {
		t.Errorf("skipped %q, want rows 1 and 3", skipped)
	}
	opts.SkipBad, opts.Cache = 1, t.TempDir()
	if _, err := storage.Open(name, opts); err == nil || !strings.Contains(err.Error(), "more than 1 rows cannot be read") {
		t.Errorf("two bad rows: %v", err)
	}
}

// Empty files in a dataset add no rows and do not affect the schema. Opening only an empty file is an error.
func TestEmptyFilesAreIgnored(t *testing.T) {
	for _, suffix := range []string{".csv", ".jsonl"} {
		dir, opts := t.TempDir(), storage.Options{Cache: t.TempDir()}
		for i, text := range map[int]string{1: map[string]string{".csv": "a,b\n1,2\n", ".jsonl": `{"a": 1, "b": 2}`}[suffix], 0: "", 2: ""} {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, suffix)), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
		table := storagetest.MustOpen(t, dir, opts)
		if names := table.Columns(); table.Len() != 1 || len(names) != 2 || names[0].Name != "a" || names[1].Name != "b" {
			t.Errorf("%s: %d rows of the columns %v", suffix, table.Len(), names)
		}
		empty := filepath.Join(dir, "0"+suffix)
		if _, err := storage.Open(empty, opts); err == nil || !strings.Contains(err.Error(), empty+" has no rows") {
			t.Errorf("an empty file: %v", err)
		}
	}
}

// The second Open reads no rows and so reports none as skipped. Its error must still name the cause.
func TestErrorSaysThatAllRowsWereSkipped(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl": "{\"id\":\n{\"id\":\n"})
	opts := storagetest.QuietOptions(t, storage.Options{SkipBad: 5})
	for range 2 {
		if _, err := storage.Open(dir, opts); err == nil || !strings.Contains(err.Error(), "has no rows, because all 2 rows were skipped") {
			t.Errorf("got %v, want an error about 2 skipped rows", err)
		}
	}
}

// checkIDXDataset opens the dataset at path, calls CheckIDXRows, and closes the table, so that the caller can change
// its files on Windows too.
func checkIDXDataset(t *testing.T, path string, opts storage.Options, step batch.Step) {
	t.Helper()
	table := storagetest.MustOpen(t, path, opts)
	defer table.Close()
	storagetest.CheckIDXRows(t, table, step)
}
