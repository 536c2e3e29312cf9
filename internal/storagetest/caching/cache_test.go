package caching_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/needs"
)

// newCacheEntry writes a small dataset and decodes it into a new cache. It returns the directories of the dataset,
// the cache and the cache entry.
func newCacheEntry(t *testing.T) (data, cache, entry string) {
	t.Helper()
	data, cache = storagetest.WriteIDXFiles(t, 3), t.TempDir()
	storagetest.MustOpen(t, data, storage.Options{Cache: cache}).Close()
	return data, cache, storagetest.MustGlob(t, cache, "idx-*")[0]
}

func TestCacheEvictionPreservesUserFiles(t *testing.T) {
	_, cache, entry := newCacheEntry(t)
	_, _, elsewhere := newCacheEntry(t)
	storagetest.WriteUserFiles(t, cache, "experiment/about.json", "csv-exports-december/a.csv", "csv-0123456789abcdef/about.json",
		"csv-1123456789abcdef/a.csv", "csv-2123456789abcdef/CACHEDIR.TAG", "datasets-0123456789abcdef/about.json")
	storagetest.WriteUserFiles(t, entry, "notes.txt", "00000/shards/mine.arrow", "mine/index.json")
	link, backup := filepath.Join(cache, filepath.Base(elsewhere)), filepath.Join(cache, "backup")
	wantShards := map[string]int{entry: 0, backup: 1}
	err := os.CopyFS(backup, os.DirFS(elsewhere))
	if needs.HasSymlinks(t) {
		err = errors.Join(err, os.Symlink(elsewhere, link), os.Symlink(filepath.Join(elsewhere, "00000"), filepath.Join(entry, "00001")))
		wantShards[link] = 1
	}
	if err != nil {
		t.Fatal(err)
	}
	storagetest.MustOpen(t, storagetest.WriteIDXFiles(t, 4), storage.Options{Cache: cache, CacheSize: 1})
	for dir, want := range wantShards {
		if got := storagetest.MustGlob(t, dir, "00000", "shards", "part-*"); len(got) != want {
			t.Errorf("%s has the shards %q, want %d", dir, got, want)
		}
	}
}

// A cache entry can be evicted even if it lacks about.json, because its process was killed.
func TestIncompleteCacheEntriesAreEvicted(t *testing.T) {
	for _, without := range []string{"", "about.json"} {
		_, cache, entry := newCacheEntry(t)
		for name := range strings.FieldsSeq(without) {
			if err := errors.Join(os.RemoveAll(filepath.Join(entry, name)), os.Chtimes(entry, time.Time{}, time.Unix(1e9, 0))); err != nil {
				t.Fatal(err)
			}
		}
		storagetest.MustOpen(t, storagetest.WriteIDXFiles(t, 4), storage.Options{Cache: cache, CacheSize: 1})
		if storagetest.MustGlob(t, entry) != nil {
			t.Errorf("without %q, the entry stays with %q", without, storagetest.MustGlob(t, entry, "*"))
		}
	}
}

func TestCacheRepairPreservesUserFiles(t *testing.T) {
	for _, part := range []string{"00000/shards", "columns"} {
		data, cache, entry := newCacheEntry(t)
		dir := filepath.Join(entry, part)
		if err := errors.Join(os.Truncate(filepath.Join(dir, "part-00000.arrow"), 9), os.WriteFile(filepath.Join(dir, "notes"), nil, 0o666)); err != nil {
			t.Fatal(err)
		}
		storagetest.CheckIDXRows(t, storagetest.MustOpen(t, data, storage.Options{Cache: cache}), batch.Step{Samples: []int{2, 0}})
		if got := storagetest.MustGlob(t, dir+".kept-*", "*"); len(got) != 1 || filepath.Base(got[0]) != "notes" {
			t.Errorf("%s: preserved files = %q, want only notes", part, got)
		}
	}
}

// CACHEDIR.TAG is written to the directories that the cache creates, but not to an existing directory that the user
// passes as Options.Cache.
func TestCacheTagIsWrittenOnlyToNewDirectories(t *testing.T) {
	data, users, entry := newCacheEntry(t)
	ours := filepath.Join(t.TempDir(), "new")
	storagetest.MustOpen(t, data, storage.Options{Cache: ours})
	for dir, want := range map[string]bool{users: false, entry: true, ours: true} {
		if text, _ := os.ReadFile(filepath.Join(dir, "CACHEDIR.TAG")); strings.HasPrefix(string(text), "Signature: 8a477f597d28d172789f06886806bc55") != want {
			t.Errorf("%s has the tag %q", dir, text)
		}
	}
}

func TestJoinDoesNotOverwriteExistingFiles(t *testing.T) {
	for _, name := range []string{"part-00001.arrow", "index.json"} {
		dir, table := t.TempDir(), storagetest.NewImageTable(10).Write(t, 4, 0)
		storagetest.WriteUserFiles(t, dir, name)
		if err := write.Join(dir, table); !errors.Is(err, os.ErrExist) || !strings.Contains(err.Error(), name) {
			t.Fatalf("Join over %s: %v", name, err)
		}
		storagetest.MustOpen(t, table, storage.Options{Checksums: true}) // the failed Join must not have moved any shards
	}
}

// For a dataset without categorical columns, Categories returns nil with both a cold and a warm cache. The processes
// of a distributed conversion compare their categories, and only the first process sees a cold cache.
func TestCategoriesMatchWithColdAndWarmCache(t *testing.T) {
	file := filepath.Join(t.TempDir(), "data.index")
	opts := storage.Options{Cache: t.TempDir()}
	if _, err := storage.WriteIndex(storagetest.WriteIDXFiles(t, 3), file, storage.IndexOptions{Options: opts}); err != nil {
		t.Fatal(err)
	}
	for _, cache := range []string{"cold", "warm"} {
		if got := storagetest.MustOpen(t, file, opts).Categories(); got != nil {
			t.Errorf("%s cache: Categories() = %#v, want nil", cache, got)
		}
	}
}

// Another process may evict an entry after Open has read its metadata. Open then builds the entry again.
func TestOpenSurvivesEvictionOfItsEntry(t *testing.T) {
	data := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.csv": "a,b\n3,4\n,\n5,6\n"}) // the empty row causes a warning
	for _, maxEagerBytes := range []int64{0, 1 << 30} {
		defer storagetest.SetMaxEagerBytes(maxEagerBytes)()
		opts := storage.Options{Cache: t.TempDir(), Warn: func(string) {}}
		want := formatTable(t, data, opts)
		warnings := 0
		opts.Warn = func(string) { // a chunk's warnings are repeated just before its files are opened
			if warnings++; warnings == 1 {
				// On Windows, this removes everything but the tag, which Open keeps open.
				if err := os.RemoveAll(storagetest.MustGlob(t, opts.Cache, "csv-*")[0]); err != nil && !disk.MayBeInUse(err) {
					t.Error(err)
				}
			}
		}
		if got := formatTable(t, data, opts); got != want || warnings == 0 {
			t.Errorf("eager limit %d: after %d warnings, the table is %s, want %s", maxEagerBytes, warnings, got, want)
		}
	}
}
