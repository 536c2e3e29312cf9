package discovery_test

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestFileListIsSameWithAndWithoutIndex(t *testing.T) {
	root := t.TempDir()
	want := map[string]int64{"01/a.jsonl": 8, "02/a.jsonl": 8}
	for name := range want {
		file := filepath.Join(root, "data", name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("{\"x\":1}\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	opts := storage.Options{Cache: t.TempDir()}
	for name, want := range map[string]map[string]int64{"data": want, "data/*/*.jsonl": {"a.jsonl": 8, "../02/a.jsonl": 8}} {
		data, index := filepath.Join(root, name), filepath.Join(t.TempDir(), "data.index")
		storagetest.WriteIndex(t, data, index, opts)
		for _, path := range []string{data, index} {
			if got := maps.Collect(storagetest.MustOpen(t, path, opts).Files()); !maps.Equal(got, want) {
				t.Errorf("%s has the files %v, want %v", path, got, want)
			}
		}
	}
}

// Options.SkipBad skips the same number of rows with an empty cache as with a cache that was filled without SkipBad.
func TestSkippedRowsDoNotDependOnCacheState(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.jsonl")
	if err := os.WriteFile(file, []byte("{\"y\":[0]}\n{\"y\":[1]}\n{\"y\":\"oops\"}\n{\"y\":[3]}\n{\"y\":[4]}\n{\"y\":[5]}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	cold := storagetest.MustOpen(t, file, storagetest.QuietOptions(t, storage.Options{Whole: true, SkipBad: 3})).Len()
	opts := storagetest.QuietOptions(t, storage.Options{Whole: true})
	all := storagetest.MustOpen(t, file, opts).Len()
	opts.SkipBad = 3
	if warm := storagetest.MustOpen(t, file, opts).Len(); cold != 5 || warm != 5 || all != 6 {
		t.Errorf("%d rows with an empty cache, %d without SkipBad, and then %d: want 5, 6 and 5", cold, all, warm)
	}
}
