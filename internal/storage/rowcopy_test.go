package storage_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// rowCopyFixture provides a cache directory for testing the row-major copies that speed up random access to Arrow
// files.
type rowCopyFixture struct {
	*testing.T
	dir string
}

// newRowCopyFixture returns a fixture with an empty cache. It lowers the thresholds for the duration of the test, so
// that even a small table gets a row-major copy.
func newRowCopyFixture(t *testing.T) rowCopyFixture {
	// No copy is made if the real disk is nearly full.
	t.Cleanup(storagetest.SetDiskFree(func(string) (free, size int64) { return 1 << 40, 1 << 40 }))
	after, least := mapped.CopyAfter, mapped.MinCopy
	mapped.CopyAfter, mapped.MinCopy = 1, 1
	t.Cleanup(func() { mapped.CopyAfter, mapped.MinCopy = after, least })
	return rowCopyFixture{t, t.TempDir()}
}

func (c rowCopyFixture) requireNoError(err error) {
	if c.Helper(); err != nil {
		c.Fatal(err)
	}
}

// open opens the dataset at path, reads it in random order, and checks that it uses a row-major copy if and only if
// wantCopy is true. The returned function checks that the table's rows still match the original files.
func (c rowCopyFixture) open(path string, opts storage.Options, wantCopy bool) (_ *storage.Table, compare func()) {
	c.Helper()
	opts.Cache = c.dir
	table := storagetest.MustOpen(c, path, opts)
	opts.Cache, opts.CacheSize = c.TempDir(), 1
	plain := storagetest.MustOpen(c, path, opts)
	compare = func() { checkSameRows(c.T, table, plain, rand.New(rand.NewPCG(1, 2)).Perm(table.Len())) }
	compare()
	if got := table.AwaitCopy(); got != wantCopy || plain.AwaitCopy() {
		c.Fatalf("a copy is read: %v, want %v", got, wantCopy)
	}
	compare()
	return table, compare
}

// openAndClose is like open, but closes the tables, so that their files can be removed on Windows too.
func (c rowCopyFixture) openAndClose(path string, opts storage.Options, wantCopy bool) {
	c.Run("open", func(t *testing.T) { rowCopyFixture{t, c.dir}.open(path, opts, wantCopy) })
}

// copyPath returns the path of the row-major copy in the cache. It fails the test unless there is exactly one.
func (c rowCopyFixture) copyPath() string {
	c.Helper()
	files, _ := filepath.Glob(filepath.Join(c.dir, "*", "*rows*"))
	if len(files) != 1 {
		c.Fatalf("the cache has %q, want one copy", files)
	}
	return files[0]
}

// newInt32Table returns a random table with five int32 columns and one column of int32 vectors.
func newInt32Table(rows int) storagetest.Table {
	var fields []batch.Field
	for _, name := range "abcde" {
		fields = append(fields, batch.Field{Name: string(name), Type: batch.Int32})
	}
	return storagetest.NewRandomTable(rows, append(fields, batch.Field{Name: "v", Type: batch.Int32, Shape: []int{16}})...)
}

func TestRowMajorCopyMatchesOriginalShards(t *testing.T) {
	c := newRowCopyFixture(t)
	packed, plain := writePackedAndPlain(t, newMixedTypeTable(300), true)
	for _, opts := range []storage.Options{
		{Nulls: true},
		{Nulls: true, Fill: map[string]float64{"int8": 7}},
		{Nulls: true, Columns: []string{"text", "int8", "pair", "large"}},
		{Nulls: true, Columns: []string{"uint8"}, Matrices: map[string][]string{"x": {"int8", "large", "vector", "int64"}}},
	} {
		c.open(plain, opts, true)
	}
	c.open(plain, storage.Options{Nulls: true, Columns: []string{"int8", "large", "text"}}, false)
	c.open(packed, storage.Options{Nulls: true}, false)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	c.open(newInt32Table(25_000).Write(t, 11_000, 1000), storage.Options{}, true) // a row spans two blocks
}

func TestConcurrentTablesShareOneRowMajorCopy(t *testing.T) {
	c, dir := newRowCopyFixture(t), newInt32Table(500).Write(t, 200, 50)
	first := storagetest.MustOpen(t, dir, storage.Options{Cache: c.dir})
	if checkSameRows(t, first, first, []int{1, 2, 3}); first.AwaitCopy() {
		t.Error("reading in order made a copy")
	}
	var ranks sync.WaitGroup
	var files [4]os.FileInfo
	for i := range files {
		table := storagetest.MustOpen(t, dir, storage.Options{Cache: c.dir})
		ranks.Go(func() {
			if checkSameRows(t, table, table, []int{9, 1}); table.AwaitCopy() {
				files[i], _ = os.Stat(c.copyPath())
			}
		})
	}
	ranks.Wait()
	_, compare := c.open(dir, storage.Options{CacheSize: 1}, true)
	for i, info := range files {
		if now, _ := os.Stat(c.copyPath()); !os.SameFile(info, now) {
			t.Errorf("table %d had another copy, or none", i)
		}
	}
	entries, err := cachedir.Describe(c.dir)
	if err != nil || len(entries) != 1 || entries[0].Source != dir || entries[0].Stale != "" || entries[0].Bytes < 500*84 {
		t.Fatalf("the cache has %+v, %v", entries, err)
	}
	t.Run("removed", func(t *testing.T) {
		needs.ChangingOpenFiles(t)
		if err := entries[0].Remove(); err != nil {
			t.Fatal(err)
		}
		if left, _ := os.ReadDir(c.dir); len(left) > 0 {
			t.Errorf("leftover files in the cache: %v", left)
		}
	})
	compare()
}

func TestStaleOrCorruptRowMajorCopyIsNotUsed(t *testing.T) {
	c, dir := newRowCopyFixture(t), newInt32Table(500).Write(t, 500, 500)
	flip := func(name string) {
		info, err := os.Stat(name)
		c.requireNoError(err)
		data, err := os.ReadFile(name)
		c.requireNoError(err)
		data[len(data)/2] ^= 1
		c.requireNoError(os.WriteFile(name, data, 0o666))
		c.requireNoError(os.Chtimes(name, info.ModTime(), info.ModTime()))
	}
	for _, change := range []func(){
		func() {},
		func() { flip(c.copyPath()) },
		func() { c.requireNoError(os.Truncate(c.copyPath(), 100)) },
		// The temporary file that a killed process leaves.
		func() {
			c.requireNoError(os.Rename(c.copyPath(), filepath.Join(filepath.Dir(c.copyPath()), ".rows-1")))
		},
		func() { flip(filepath.Join(dir, "part-00000.arrow")) },
	} {
		change()
		c.openAndClose(dir, storage.Options{}, true)
		c.copyPath()
	}
	needs.ChangingOpenFiles(t)
	for _, size := range []int64{0, 500*88 - 100} {
		table, compare := c.open(dir, storage.Options{}, true)
		c.requireNoError(os.Truncate(c.copyPath(), size))
		if compare(); table.AwaitCopy() {
			t.Errorf("a copy of %d bytes is still read", size)
		}
	}
}

func TestCloseRemovesUnfinishedRowMajorCopy(t *testing.T) {
	c, dir := newRowCopyFixture(t), newInt32Table(500).Write(t, 0, 0)
	now := time.Now().Round(time.Second) // copying waits while a whole-second modification time is recent
	c.requireNoError(os.Chtimes(filepath.Join(dir, "part-00000.arrow"), now, now))
	table := storagetest.MustOpen(t, dir, storage.Options{Cache: c.dir})
	for files := []string(nil); files == nil; files, _ = filepath.Glob(filepath.Join(c.dir, "*", "*rows*")) {
		if checkSameRows(t, table, table, []int{9, 1}); time.Since(now) > time.Minute {
			t.Fatal("no copy was started")
		}
	}
	c.requireNoError(table.Close())
	if left, _ := os.ReadDir(c.dir); len(left) > 0 && time.Since(now) < 2*time.Second {
		t.Errorf("leftover files in the cache: %v", left)
	}
}

func TestRowMajorCopyRespectsCacheSizeLimit(t *testing.T) {
	c, rows := newRowCopyFixture(t), newInt32Table(500)
	a, b, one := rows.Write(t, 0, 0), rows.Write(t, 0, 0), storage.Options{CacheSize: 60_000}
	c.openAndClose(a, one, true)
	c.openAndClose(b, one, false)
	c.requireNoError(os.Chtimes(filepath.Join(filepath.Dir(c.copyPath()), "about.json"), time.Unix(1, 0), time.Unix(1, 0)))
	c.openAndClose(b, storage.Options{CacheSize: 1000}, false)
	c.copyPath() // the first copy is kept, because evicting it would not free enough space
	c.openAndClose(b, one, true)
	c.requireNoError(os.RemoveAll(b))
	c.openAndClose(a, one, true)

	rowCopyFixture{t, filepath.Join(c.copyPath(), "unwritable")}.open(a, storage.Options{}, false)
	defer storagetest.SetDiskFree(func(string) (free, size int64) { return 1e6, 1e7 })()
	rowCopyFixture{t, t.TempDir()}.open(a, storage.Options{}, false)
}
