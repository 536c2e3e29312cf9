package storage_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Read returns the same rows and errors when the shards do not fit in memory.
func TestReadShardsLargerThanMemory(t *testing.T) {
	long.Test(t)
	defer storagetest.SetMemory(0)()
	TestRead(t)
	TestReadErrors(t)
	TestShardTruncatedAfterOpenIsDetected(t)
	TestInvalidListOffsetsAreDetected(t)
}

// Read returns the correct rows for random batches, with various shard sizes, record batch sizes and column
// selections.
func TestRead(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, tt := range []struct{ rows, perShard, perBatch int }{
		{1, 0, 0}, {100, 0, 0}, {100, 100, 1}, {100, 1, 1}, {100, 33, 7}, {100, 7, 3}, {99, 50, 50}, {100, 51, 50},
	} {
		want := storagetest.NewRandomTable(tt.rows,
			batch.Field{Name: "a", Type: batch.Float64, Shape: []int{2}},
			batch.Field{Name: "b", Type: batch.Uint8},
			batch.Field{Name: "c", Type: batch.Int16, Shape: []int{3, 1, 5}},
			batch.Field{Name: "d", Type: batch.Uint8, Shape: []int{-1}},
			batch.Field{Name: "e", Type: batch.Uint16, Shape: []int{-1, 3}})
		dir := want.Write(t, tt.perShard, tt.perBatch)
		for _, columns := range [][]string{nil, {}, {"b"}, {"c", "a"}, {"d"}, {"e", "b", "d"}} {
			s := storagetest.MustOpen(t, dir, storage.Options{Columns: columns})
			if len(columns) > 0 && !slices.EqualFunc(s.Fields(), columns, func(f batch.Field, name string) bool { return f.Name == name }) {
				t.Errorf("fields = %v, want %q", s.Fields(), columns)
			}
			storagetest.CheckSamples(t, s, want)
			for range 30 {
				samples := make([]int, 1+random.IntN(40))
				next := random.IntN(tt.rows)
				for k := range samples {
					if random.IntN(3) == 0 { // otherwise take the next row, which may be in another record batch
						next = random.IntN(tt.rows)
					}
					samples[k] = next
					next = (next + 1) % tt.rows
				}
				storagetest.CheckSamples(t, s, want, samples...)
			}
		}
	}
}

// Read returns the correct rows when shards and record batches vary widely in size, including empty shards.
func TestReadUnevenlySizedShards(t *testing.T) {
	dir := t.TempDir()
	want := storagetest.NewRandomTable(0, storagetest.NewImageTable(0).Fields...)
	for i, rows := range []int{3, 0, 50, 1, 0, 17, 2} {
		shard := storagetest.NewImageTable(rows)
		name := filepath.Join(shard.Write(t, 0, max(1, rows/2)), "part-00000.arrow")
		if err := os.Rename(name, filepath.Join(dir, fmt.Sprintf("%d.arrow", i))); err != nil {
			t.Fatal(err)
		}
		for c := range want.Columns {
			want.Columns[c] = append(want.Columns[c], shard.Columns[c]...)
		}
		want.Rows += rows
	}
	s := storagetest.MustOpen(t, dir, storage.Options{})
	if !slices.Equal(s.Rows(), []int{3, 0, 50, 1, 0, 17, 2}) || s.Len() != 73 {
		t.Errorf("got %d rows in shards of %v, want 73 in shards of [3 0 50 1 0 17 2]", s.Len(), s.Rows())
	}
	for sample := range want.Rows {
		storagetest.CheckSamples(t, s, want, sample)
	}
	storagetest.CheckSamples(t, s, want, rand.New(rand.NewPCG(3, 4)).Perm(want.Rows)...)
}

// countingAllocator is an Allocator that counts its unreleased buffers, so that tests can detect leaks.
type countingAllocator struct {
	inUse atomic.Int64
	free  sync.Pool
	err   error
}

func (s *countingAllocator) Get(n int) ([]byte, error) {
	if s.err != nil {
		return nil, s.err
	}
	s.inUse.Add(1)
	if b, ok := s.free.Get().(*[]byte); ok && len(*b) == n {
		return *b, nil
	}
	return make([]byte, n), nil
}

func (s *countingAllocator) Put(b []byte) {
	s.inUse.Add(-1)
	s.free.Put(&b)
}

func TestReadErrors(t *testing.T) {
	alloc := &countingAllocator{}
	s := storagetest.MustOpen(t, storagetest.NewImageTable(10).Write(t, 4, 2), storage.Options{Alloc: alloc})
	for _, sample := range []int{-1, 10, math.MaxInt, math.MinInt} {
		_, err := s.Read(t.Context(), batch.Step{Samples: []int{3, sample, 4}})
		var at *batch.SampleError
		if !errors.As(err, &at) || at.Sample != sample || !strings.Contains(err.Error(), "sample index is out of range: the dataset has 10 rows") {
			t.Errorf("sample %d: %v", sample, err)
		}
	}
	stop := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(stop)
	if _, err := s.Read(ctx, batch.Step{Samples: []int{1}}); err != stop {
		t.Errorf("cancelled: %v", err)
	}
	alloc.err = errors.New("no slab is left")
	if _, err := s.Read(t.Context(), batch.Step{Samples: []int{1}}); !errors.Is(err, alloc.err) {
		t.Errorf("without a slab: %v", err)
	}
	alloc.err = nil
	for range 2 {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	if _, err := s.Read(t.Context(), batch.Step{Samples: []int{1}}); err == nil || err.Error() != "shards: the table is closed" {
		t.Errorf("after Close: %v", err)
	}
	if n := alloc.inUse.Load(); n != 0 {
		t.Errorf("%d slabs weren't released", n)
	}
}

// The number of allocations per Read does not grow with the batch size.
func TestReadAllocationsAreConstant(t *testing.T) {
	s := storagetest.MustOpen(t, storagetest.NewImageTable(1000).Write(t, 100, 10), storage.Options{Alloc: &countingAllocator{}})
	count := func(samples []int) float64 {
		read := func() {
			b, err := s.Read(t.Context(), batch.Step{Samples: samples})
			if err != nil {
				t.Fatal(err)
			}
			b.Release()
		}
		if !testing.Short() {
			return testing.AllocsPerRun(100, read)
		}
		// CI uses -short with the race detector, which makes sync.Pool drop items at random. That adds allocations to
		// individual reads, so take the minimum.
		fewest := math.Inf(1)
		for range 100 {
			fewest = min(fewest, testing.AllocsPerRun(1, read))
		}
		return fewest
	}
	one, many := count([]int{5}), count(rand.New(rand.NewPCG(5, 6)).Perm(1000))
	if many > one || one > 4 {
		t.Errorf("%v allocations for a sample, %v for a thousand", one, many)
	}
}

func TestOpenAcceptsDirectoriesGlobsAndFiles(t *testing.T) {
	want := storagetest.NewImageTable(10)
	dir := want.Write(t, 4, 0)
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "notes.txt"), nil, 0o666), os.WriteFile(filepath.Join(dir, "._part-00000.arrow"), nil, 0o666)); err != nil {
		t.Fatal(err)
	}
	odd := filepath.Join(filepath.Dir(dir), "od[d]")
	if runtime.GOOS != "windows" { // there, a name cannot contain an asterisk
		odd += "*"
	}
	if err := os.Rename(dir, odd); err != nil {
		t.Fatal(err)
	}
	storagetest.CheckSamples(t, storagetest.MustOpen(t, odd, storage.Options{Checksums: true}), want, 0, 9, 4)

	// A glob pattern selects shards. A single file may have any name.
	dir = want.Write(t, 4, 0)
	storagetest.CheckSamples(t, storagetest.MustOpen(t, filepath.Join(dir, "part-0000[01].arrow"), storage.Options{Checksums: true}), want, 7, 3, 4)
	storagetest.CheckSamples(t, storagetest.MustOpen(t, filepath.Join(dir, "part-00000.arrow"), storage.Options{Checksums: true}), want, 3, 0)
	dir = want.Write(t, 4, 0)
	if err := os.Rename(filepath.Join(dir, "part-00000.arrow"), filepath.Join(dir, "first")); err != nil {
		t.Fatal(err)
	}
	storagetest.CheckSamples(t, storagetest.MustOpen(t, filepath.Join(dir, "first"), storage.Options{}), want, 3, 0)

	// Each directory has its own index.json.
	root := t.TempDir()
	for i, rows := range []int{2, 3} {
		if err := os.Rename(storagetest.NewImageTable(rows).Write(t, 0, 0), filepath.Join(root, fmt.Sprint(i))); err != nil {
			t.Fatal(err)
		}
	}
	if s := storagetest.MustOpen(t, filepath.Join(root, "*", "*.arrow"), storage.Options{Checksums: true}); !slices.Equal(s.Rows(), []int{2, 3}) {
		t.Errorf("shard sizes = %v, want [2 3]", s.Rows())
	}
}

func TestOpenRejectsInvalidPathsAndOptions(t *testing.T) {
	empty, good := t.TempDir(), storagetest.NewImageTable(3).Write(t, 0, 0)
	bare := t.TempDir() // without index.json
	if err := os.Rename(filepath.Join(storagetest.NewImageTable(3).Write(t, 0, 0), "part-00000.arrow"), filepath.Join(bare, "x.arrow")); err != nil {
		t.Fatal(err)
	}
	prose := filepath.Join(t.TempDir(), "LICENSE")
	if err := os.WriteFile(prose, []byte("\n    These words are no data set.\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(empty, "sub"), 0o777); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path string
		opts storage.Options
		want string
	}{
		{"", storage.Options{}, "path is empty"},
		{filepath.Join(empty, "none"), storage.Options{}, filepath.Join(empty, "none") + ": " + storagetest.NoSuchFile},
		{empty, storage.Options{}, empty + ": no files"},
		{filepath.Join(empty, "*.arrow"), storage.Options{}, filepath.Join(empty, "*.arrow") + ": no files"},
		{filepath.Join(empty, "[*.arrow"), storage.Options{}, filepath.Join(empty, "[*.arrow") + ": syntax error"},
		{filepath.Join(empty, "s*"), storage.Options{}, filepath.Join(empty, "s*") + ": no files"},
		{prose, storage.Options{}, "JSON must contain objects"},
		{good, storage.Options{Columns: []string{"imago"}}, `part-00000.arrow: the file has no column "imago"; available columns: ["image" "label"]`},
		{good, storage.Options{Columns: []string{"label", "label"}}, `column "label" is selected more than once`},

		{bare, storage.Options{Checksums: true}, "x.arrow: file has no checksum because it is not listed in an index.json"},
	} {
		_, err := storage.Open(tt.path, tt.opts)
		if err == nil || !strings.HasPrefix(err.Error(), "shards: ") || !strings.Contains(err.Error(), filepath.ToSlash(tt.want)) {
			t.Errorf("%s: %v, want %s", tt.path, err, tt.want)
		}
	}
	if _, err := storage.Open(filepath.Join(empty, "none"), storage.Options{}); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func TestOpenRejectsShardsWithDifferentSchemas(t *testing.T) {
	a, b := batch.Field{Name: "a", Type: batch.Int32}, batch.Field{Name: "b", Type: batch.Uint8, Shape: []int{2}}
	for _, tt := range []struct {
		second []batch.Field
		want   string
	}{
		{[]batch.Field{a, {Name: "b", Type: batch.Uint8, Shape: []int{3}}}, "column 1 is b uint8[2] in file %s, but b uint8[3] in file %s"},
		{[]batch.Field{b, a}, "column 0 is a int32 in file %s, but b uint8[2] in file %s"},
		{[]batch.Field{a}, "column 1 is b uint8[2] in file %s, but missing in file %s"},
		{[]batch.Field{a, b, {Name: "c", Type: batch.Int8}}, "column 2 is missing in file %s, but c int8 in file %s"},
	} {
		dir := t.TempDir()
		for i, fields := range [][]batch.Field{{a, b}, tt.second} {
			if err := os.Rename(filepath.Join(storagetest.NewRandomTable(2, fields...).Write(t, 0, 0), "part-00000.arrow"), filepath.Join(dir, fmt.Sprintf("%d.arrow", i))); err != nil {
				t.Fatal(err)
			}
		}
		want := fmt.Sprintf(tt.want, slashpath.Join(dir, "0.arrow"), slashpath.Join(dir, "1.arrow"))
		if _, err := storage.Open(dir, storage.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
		// The schemas may differ in columns that are not selected.
		if s, err := storage.Open(dir, storage.Options{Columns: []string{"a"}}); err != nil {
			t.Error(err)
		} else if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// If a directory does not match its index.json, Open fails, and Verify reports the same problem.
func TestManifestMismatchIsDetected(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(dir string) error
		file   string // file that the error must mention
		want   string
	}{
		{"a shard is missing", func(dir string) error { return os.Remove(filepath.Join(dir, "part-00001.arrow")) },
			"part-00001.arrow", "file is missing, but is listed in DIR/index.json"},
		{"a truncated shard", func(dir string) error { return os.Truncate(filepath.Join(dir, "part-00001.arrow"), 100) },
			"part-00001.arrow", "truncated Arrow file: no footer "},
		{"another shard with its name", func(dir string) error {
			return storagetest.CopyFile(filepath.Join(dir, "part-00002.arrow"), filepath.Join(dir, "part-00001.arrow"))
		}, "part-00001.arrow", " listed in DIR/index.json, so it was truncated or replaced"},
		{"other rows", replaceInManifest(`"rows": 2`, `"rows": 3`), "part-00002.arrow", "file has 2 rows, but DIR/index.json lists 3"},
		{"another schema", replaceInManifest(`"int32"`, `"int64"`), "part-00000.arrow", "column 1 is label int64 in file DIR/index.json, but label int32 in file DIR/part-00000.arrow"},
		{"another version", replaceInManifest(`"version": 1`, `"version": 9`), "index.json", "version 9: expected version 1 or 2"},
		{"no JSON", replaceInManifest(`{`, `<`), "index.json", "malformed JSON: invalid character"},
		{"a path", replaceInManifest(`part-00000.arrow`, `../part-00000.arrow`), "index.json", "must refer to a file in the same directory"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := storagetest.NewImageTable(10).Write(t, 4, 0)
			if err := tt.change(dir); err != nil {
				t.Fatal(err)
			}
			want := strings.ReplaceAll(tt.want, "DIR", dir)
			_, err := storage.Open(dir, storage.Options{})
			if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), tt.file) {
				t.Errorf("Open: %v, want %s", err, want)
			}
			var problems []verify.Problem
			v, err := verify.Dataset(dir, storage.Options{}, nil, func(p verify.Problem) { problems = append(problems, p) })
			if err != nil || v.Bad != 1 || len(problems) != 1 || problems[0].File != slashpath.Join(dir, tt.file) || !strings.Contains(problems[0].Err.Error(), want) {
				// A wrong schema makes Verify report all three shards.
				if tt.name != "another schema" || v.Bad != 3 {
					t.Errorf("Verify: %+v, %v, %v, want %s", v, err, problems, want)
				}
			}
			for _, p := range problems {
				if strings.Count(p.String(), p.File) != 1 && tt.name != "another schema" {
					t.Errorf("%v: doesn't name its file once", p)
				}
			}
		})
	}
}

// replaceInManifest returns a function that replaces the first occurrence of old with new in a directory's
// index.json.
func replaceInManifest(old, new string) func(dir string) error {
	return func(dir string) error {
		name := filepath.Join(dir, "index.json")
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if !strings.Contains(string(b), old) {
			return fmt.Errorf("%s is not in %s", old, b)
		}
		return os.WriteFile(name, []byte(strings.Replace(string(b), old, new, 1)), 0o666)
	}
}

// A flipped bit in any byte of a shard is detected by Verify, and by Open with Options.Checksums.
func TestChecksumsDetectBitFlips(t *testing.T) {
	dir := storagetest.NewImageTable(3).Write(t, 0, 0)
	name := filepath.Join(dir, "part-00000.arrow")
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	quiet := 0 // number of corruptions that only the checksum detects
	stride := storagetest.LongOrQuick(t, 1, 5)
	for i := 0; i < len(content); i += stride {
		b := content[i]
		if _, err := f.WriteAt([]byte{b ^ 1<<(i%8)}, int64(i)); err != nil {
			t.Fatal(err)
		}
		if s, err := storage.Open(dir, storage.Options{Checksums: true}); err == nil {
			s.Close()
			t.Errorf("byte %d is damaged: no error from Open", i)
		} else if strings.Contains(err.Error(), "file is corrupt: its checksum is") {
			quiet++
		}
		if v, err := verify.Dataset(dir, storage.Options{}, nil, func(verify.Problem) {}); err != nil || v.Bad != 1 {
			t.Errorf("byte %d is damaged: %+v, %v", i, v, err)
		}
		if _, err := f.WriteAt([]byte{b}, int64(i)); err != nil {
			t.Fatal(err)
		}
	}
	if quiet < storagetest.LongOrQuick(t, 57, 11) {
		t.Errorf("only the checksum found %d damaged bytes, want at least the 57 values", quiet)
	}
	storagetest.MustOpen(t, dir, storage.Options{Checksums: true})
}

// If a shard is truncated after Open, reading its rows fails. This includes truncation within the last memory page,
// where the missing bytes read as zeros instead of causing a fault.
func TestShardTruncatedAfterOpenIsDetected(t *testing.T) {
	rows := storagetest.NewRandomTable(400, batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{50}}, batch.Field{Name: "y", Type: batch.Uint8, Shape: []int{50}})
	const page = 4096
	for _, at := range []func(size int) int{
		func(size int) int { return 0 },
		func(size int) int { return 1 },
		func(size int) int { return page },
		func(size int) int { return page + 1000 },
		func(size int) int { return size / 2 },
		func(size int) int { return size - 5000 },
		func(size int) int { return size - 1 },
	} {
		checkTruncationAfterOpen(t, rows, rows.Write(t, 200, 20), at)
		dir := writeShards(t, mapped.WriterConfig{RowsPerShard: 200, RowsPerBatch: 20, Pack: true}, nil, rows.AllRows())
		checkTruncationAfterOpen(t, rows, dir, at)
	}
}

// checkTruncationAfterOpen opens the shards in dir, and then truncates the second shard to the length that
// truncatedSize returns. It checks that reading that shard fails, and that the first shard is still readable.
func checkTruncationAfterOpen(t *testing.T, rows storagetest.Table, dir string, truncatedSize func(size int) int) {
	t.Helper()
	needs.ChangingOpenFiles(t)
	name := filepath.Join(dir, "part-00001.arrow")
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	size := int(info.Size())
	alloc := &countingAllocator{}
	s := storagetest.MustOpen(t, dir, storage.Options{Alloc: alloc})
	if err := os.Truncate(name, int64(truncatedSize(size))); err != nil {
		t.Fatal(err)
	}
	for _, samples := range [][]int{{200}, {399}, {0, 399}, {399, 0}, {250, 399, 200}, {200, 201, 202, 203}, {399, 0, 1, 2, 250}, {200, 5000}} {
		_, err := s.Read(t.Context(), batch.Step{Samples: samples})
		var failed *batch.SampleError
		if !errors.As(err, &failed) {
			t.Fatalf("cut at %d of %d, samples %v: %v", truncatedSize(size), size, samples, err)
		}
		if failed.Sample == 5000 { // either error may come first
			continue
		}
		row, part := (failed.Sample-200)%20, (failed.Sample-200)/20
		want := fmt.Sprintf("sample %d: shards: %s: record batch %d: row %d: the file was truncated, replaced or touched after it was opened", failed.Sample, name, part, row)
		if !slices.Contains(samples, failed.Sample) || failed.Sample < 200 || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("cut at %d of %d, samples %v: %v, want %s", truncatedSize(size), size, samples, err, want)
		}
	}
	storagetest.CheckSamples(t, s, rows, 0, 199) // the other shard is unchanged
	if n := alloc.inUse.Load(); n != 0 {
		t.Errorf("%d slabs weren't released", n)
	}
}

// Large batches use a copy routine that bypasses the CPU caches. It must also return the correct rows and detect a
// truncated file.
func TestReadLargeBatch(t *testing.T) {
	rows := storagetest.NewRandomTable(8, batch.Field{Name: "x", Type: batch.Uint8, Shape: []int{1<<20 + 3}})
	dir := rows.Write(t, 0, 0)
	s := storagetest.MustOpen(t, dir, storage.Options{})
	all := []int{5, 2, 7, 0, 1, 3, 6, 4}
	storagetest.CheckSamples(t, s, rows, all...)
	t.Run("truncated", func(t *testing.T) {
		needs.ChangingOpenFiles(t)
		if err := os.Truncate(filepath.Join(dir, "part-00000.arrow"), 3<<20); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Read(t.Context(), batch.Step{Samples: all}); err == nil || !strings.Contains(err.Error(), "truncated") {
			t.Errorf("a truncated file: %v", err)
		}
	})
}

// Read recovers only from memory faults in mapped shards. A fault elsewhere, here in a read-only output buffer, must
// cause a panic.
func TestReadPanicsOnMemoryFaultOutsideShards(t *testing.T) {
	dir := storagetest.NewImageTable(3).Write(t, 0, 0)
	f, err := os.Open(filepath.Join(dir, "part-00000.arrow"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	m, err := mmap.Map(f)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	s := storagetest.MustOpen(t, dir, storage.Options{Alloc: readOnlyAllocator(m.Bytes())})
	defer func() {
		if p, ok := recover().(interface{ Addr() uintptr }); !ok {
			t.Errorf("%v, want the fault", p)
		}
	}()
	_, err = s.Read(t.Context(), batch.Step{Samples: []int{1}})
	t.Errorf("Read into read-only memory returned %v, want a panic", err)
}

// readOnlyAllocator is an Allocator that returns read-only memory, so that writing to a batch causes a memory fault.
type readOnlyAllocator []byte

func (r readOnlyAllocator) Get(n int) ([]byte, error) { return r[:n], nil }
func (readOnlyAllocator) Put([]byte)                  {}

// If Close runs concurrently with Read, each Read either returns the correct rows or reports that the table is
// closed.
func TestConcurrentReadAndClose(t *testing.T) {
	want := storagetest.NewImageTable(5000)
	dir := want.Write(t, 1000, 100)
	var orders [4][]int
	var labels [4][]byte
	for g := range orders {
		orders[g] = rand.New(rand.NewPCG(uint64(g), 7)).Perm(5000)
		for _, sample := range orders[g] {
			labels[g] = append(labels[g], want.ValueBytes(1, sample)...)
		}
	}
	for range 10 {
		s, err := storage.Open(dir, storage.Options{})
		if err != nil {
			t.Fatal(err)
		}
		var readers sync.WaitGroup
		var read atomic.Int64
		for g := range 4 {
			readers.Go(func() {
				for {
					b, err := s.Read(t.Context(), batch.Step{Samples: orders[g]})
					if err != nil {
						if err.Error() != "shards: the table is closed" {
							t.Error(err)
						}
						return
					}
					if !bytes.Equal(b.Column("label").Data, labels[g]) {
						t.Errorf("reader %d has wrong labels", g)
					}
					b.Release()
					read.Add(1)
				}
			})
		}
		for read.Load() < 20 && !t.Failed() {
			runtime.Gosched()
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		readers.Wait()
	}
}

// Large rows are read correctly both in the first epoch, when Read prefetches them explicitly, and in later epochs,
// when it relies on the kernel's read-ahead.
func TestReadLargeRows(t *testing.T) {
	const rows, size = 12, 20_000
	data := make([]uint8, rows*size)
	for i := range data {
		data[i] = uint8(i / size * 7)
	}
	dir := filepath.Join(t.TempDir(), "long")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: 5})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Values("x", data, size)), w.Close()); err != nil {
		t.Fatal(err)
	}
	table := storagetest.MustOpen(t, dir, storage.Options{})
	for range 3 {
		for _, sample := range rand.New(rand.NewPCG(1, 2)).Perm(rows) {
			b, err := table.Read(t.Context(), batch.Step{Samples: []int{sample}})
			if err != nil {
				t.Fatal(err)
			}
			if got := b.Column("x").Data; !bytes.Equal(got, data[sample*size:(sample+1)*size]) {
				t.Errorf("row %d is wrong", sample)
			}
			b.Release()
		}
	}
}
