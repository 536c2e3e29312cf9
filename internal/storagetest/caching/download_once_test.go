package caching_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// generateTextFiles returns four files and their total size. Each file contains header and 20 lines, which formatLine
// builds from the row number and 4000 bytes of filler text.
func generateTextFiles(ext, header string, formatLine func(row int, text string) string) (files map[string]string, size int64) {
	files = map[string]string{}
	for i := range 4 {
		text := header
		for row := 20 * i; row < 20*i+20; row++ {
			text += formatLine(row, strings.Repeat("a", 4000)) + "\n"
		}
		files[fmt.Sprint(i, ext)] = text
		size += int64(len(text))
	}
	return files, size
}

// checkSharedCache serves files over HTTP, and reads them through one shared cache with each set of options. Each
// result must match the result with an empty cache. It returns the number of bytes downloaded into the shared cache,
// and the cache directory.
func checkSharedCache(t *testing.T, files map[string]string, optionSets ...storage.Options) (bytes int64, cache string) {
	t.Helper()
	dir, pattern, cache := storagetest.WriteFiles(t, t.TempDir(), files), storagetest.BracePattern(files), t.TempDir()
	// The reads with an empty cache have their own server. When one of them fails, it cancels its other requests, and
	// the server may still answer those after the read has returned.
	store, reference := storagetest.NewRecordingServer(t, dir), storagetest.NewRecordingServer(t, dir)
	for i, opts := range optionSets {
		want, wantErr := storagetest.SummarizeDataset(t, reference.BaseURL+pattern, opts)
		opts.Cache = cache
		if got, err := storagetest.SummarizeDataset(t, store.BaseURL+pattern, opts); got != want || (err == nil) != (wantErr == nil) {
			t.Errorf("table %d: got %v\n%.600s\nwant %v\n%.600s", i, err, got, wantErr, want)
		}
	}
	return store.Bytes(""), cache
}

// With Options.KeepDownloads, remote JSON files are downloaded only once, even if they are read both with nested
// objects intact and with objects flattened into columns.
func TestNestedAndFlattenedTablesShareDownloads(t *testing.T) {
	long.Test(t)
	for name, member := range map[string]string{"flat": `[1,2]`, "objects": `{"a":1,"b":{"c":"x"}}`, "nulls": `null`} {
		files, size := generateTextFiles(".jsonl", "", func(row int, text string) string {
			return fmt.Sprintf(`{"id":%d,"text":%q,"more":%s}`, row, text, member)
		})
		bytes, cache := checkSharedCache(t, files,
			storage.Options{Nulls: true, Whole: true, KeepDownloads: true},
			storage.Options{Nulls: true, Columns: []string{"id"}},
			storage.Options{Nulls: true},
			storage.Options{Nulls: true, Whole: true, Columns: []string{"text"}},
			storage.Options{Nulls: true}, // all rows are decoded by now, so this removes the downloads
		)
		entries := storagetest.MustGlob(t, cache, "jsonl-*")
		if kept := storagetest.MustGlob(t, cache, "downloads-*"); bytes > size*11/10 || kept != nil || name == "flat" && len(entries) != 1 {
			t.Errorf("%s: %d bytes were fetched for %d, and the cache has %q and %q", name, bytes, size, entries, kept)
		}
	}
}

func TestCacheIsReusedWhenSkipBadLimitChanges(t *testing.T) {
	long.Test(t)
	limits := func(columns []string, limits ...int) (all []storage.Options) {
		for _, limit := range limits {
			all = append(all, storage.Options{SkipBad: limit, Columns: columns})
		}
		return all
	}
	lines := func(bad string) (map[string]string, int64) {
		return generateTextFiles(".jsonl", "", func(row int, text string) string {
			if bad != "" && row >= 78 {
				return bad
			}
			return fmt.Sprintf(`{"id":%d,"text":%q}`, row, text)
		})
	}
	good, size := lines("")
	if bytes, _ := checkSharedCache(t, good, limits(nil, 5, 0, 6)...); bytes > size*11/10 {
		t.Errorf("without bad rows: %d bytes were fetched for %d", bytes, size)
	}
	parquet := storagetest.NumberedFiles(t, ".parquet", 4)
	once, _ := checkSharedCache(t, parquet, storage.Options{})
	if bytes, _ := checkSharedCache(t, parquet, limits(nil, 0, 5, 6)...); bytes > once {
		t.Errorf("Parquet: %d bytes were fetched, and %d for one table", bytes, once)
	}

	// Only the last file depends on the SkipBad limit. A limit that is too low must fail even with a warm cache.
	malformed, size := lines(`{"id":`)
	if bytes, _ := checkSharedCache(t, malformed, limits(nil, 2, 3, 1, 0, 2)...); bytes > size*3/2 {
		t.Errorf("with malformed rows: %d bytes were fetched for %d", bytes, size)
	}
	checkSharedCache(t, malformed, limits(nil, 0, 1, 2)...)

	// Without SkipBad, an invalid value makes only its column unreadable. With SkipBad, the whole row is skipped.
	spoiled, _ := lines("{\"id\":1,\"text\":\"\xff\"}")
	checkSharedCache(t, spoiled, append(limits([]string{"id"}, 0, 2, 0), limits(nil, 2, 0)...)...)
}
