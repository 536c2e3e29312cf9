package caching_test

import (
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// After one file is added to a cached remote dataset of 16 files, or one file is modified, at most 4 files are
// downloaded.
func TestCacheIsReusedAfterOneFileChanges(t *testing.T) {
	defer storagetest.SetMinJoinedChunks(5)() // 3 files per shard
	for _, ending := range storagetest.SubsampleUnlessLong(t, []string{".jsonl", ".parquet"}) {
		files, warm := storagetest.NumberedFiles(t, ending, 16), storage.Options{Cache: t.TempDir()}
		dir := storagetest.WriteFiles(t, t.TempDir(), files)
		store := storagetest.NewRecordingServer(t, dir)
		storagetest.CheckSameContent(t, dir, storage.Options{}, warm, store.BaseURL+storagetest.BracePattern(files))
		for _, name := range []string{"09" + ending, "20" + ending} { // add one file, then modify another
			files[name] = storagetest.EncodeSingleRowFile(t, ending, 77)
			if err := os.Chtimes(filepath.Join(storagetest.WriteFiles(t, dir, map[string]string{name: files[name]}), name), time.Time{}, time.Unix(1e9, 0)); err != nil {
				t.Fatal(err)
			}
			store.TakeDownloads()
			storagetest.CheckSameContent(t, dir, storage.Options{}, warm, store.BaseURL+storagetest.BracePattern(files))
			if got := store.TakeDownloads(); len(got) > 4 || !slices.Contains(got, name) {
				t.Errorf("after writing %s, downloaded %q; want that file and at most 3 more", name, got)
			}
		}
		if got := storagetest.MustGlob(t, warm.Cache, "*", "about.json"); len(got) != 2 { // one entry for each distinct URL pattern
			t.Errorf("cache entries = %q, want 2", got)
		}
		warm.Columns = []string{"id"}
		if storagetest.CheckSameContent(t, dir, storage.Options{Columns: warm.Columns}, warm, store.BaseURL+storagetest.BracePattern(files)); store.TakeDownloads() != nil {
			t.Error("selecting one column of a fully cached dataset downloaded files again")
		}
	}
}

func TestNewFileUpdatesCachedColumnTypes(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"k=1/a.csv": "x,c\n1,m\n", "k=2/a.csv": "x,c\n2,n\n"})
	cold := storage.Options{Types: map[string]string{"c": "category"}}
	warm := storagetest.QuietOptions(t, cold)
	for _, file := range [][2]string{{"k=3", "3,n"}, {"k=4", "4,a"}, {"k=5", "0.5,a"}, {"k=5", "five,a"}, {"k=5", "5,z"}, {"k=x", "6,z"}} {
		storagetest.WriteFiles(t, dir, map[string]string{file[0] + "/a.csv": "x,c\n" + file[1] + "\n"})
		storagetest.CheckSameContent(t, dir, cold, warm, dir)
	}
}

func TestRowCountingRespectsCacheSizeLimit(t *testing.T) {
	defer storagetest.SetMaxEagerBytes(0)()
	files := storagetest.NumberedFiles(t, ".jsonl", 30)
	store, opts := storagetest.NewRecordingServer(t, storagetest.WriteFiles(t, t.TempDir(), files)), storage.Options{Cache: t.TempDir(), CacheSize: 100_000}
	var mu sync.Mutex
	var said []string
	opts.Warn = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		said = append(said, message)
	}
	table := storagetest.MustOpen(t, store.BaseURL+storagetest.BracePattern(files), opts)
	if kept := storagetest.MustGlob(t, opts.Cache, "*", "*", "shards"); len(kept) == 0 || len(kept) > 10 {
		t.Errorf("%d files of 10 kB are cached, want 1 to 10", len(kept))
	}
	if len(said) != 1 || !strings.Contains(said[0], "downloading 30") || !strings.Contains(said[0], "shardfeed index") {
		t.Errorf("warnings = %q, want one that reports 30 downloads and suggests an index", said)
	}
	if err := table.Follow(func(int, int) iter.Seq[batch.Step] {
		return slices.Values([]batch.Step{storagetest.AllRowsStep(table)})
	}); err != nil {
		t.Errorf("an order that needs all files: %v", err)
	}
	for row := range 30 {
		if got := storagetest.ReadInt64Column(t, table, "id", row); got[0] != int64(100+2*row) {
			t.Errorf("row %d is %v", row, got)
		}
	}
}
