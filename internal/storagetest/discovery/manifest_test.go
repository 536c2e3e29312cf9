package discovery_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
)

// writeShardsWithUnlistedFiles returns a new directory with two datasets of 10 rows, in the subdirectories "a" and
// "b". Subdirectory "a" also contains files that its manifest does not list.
func writeShardsWithUnlistedFiles(t *testing.T) (root string) {
	t.Helper()
	root, table := t.TempDir(), os.DirFS(storagetest.NewImageTable(10).Write(t, 4, 0))
	a := filepath.Join(root, "a")
	err := errors.Join(os.CopyFS(a, table), os.CopyFS(filepath.Join(root, "b"), table), os.CopyFS(filepath.Join(a, "backup"), table),
		storagetest.CopyFile(filepath.Join(a, "part-00001.arrow"), filepath.Join(a, "part-00003.arrow")),
		os.WriteFile(filepath.Join(a, "scores.csv"), []byte("a,b\n1,2\n"), 0o666),
		os.WriteFile(filepath.Join(a, "state.json"), []byte("[]"), 0o666))
	if err != nil {
		t.Fatal(err)
	}
	storagetest.WriteUserFiles(t, a, "mds/index.json", "mds/shard.00000.mds", "lr=0.1/log.jsonl")
	return root
}

func TestManifestDeterminesWhichFilesAreRead(t *testing.T) {
	t.Chdir(writeShardsWithUnlistedFiles(t))
	for path, want := range map[string]int{"a": 10, "./a/": 10, ".": 20, "*": 20, "a/backup": 10, "a/*.csv": 1, "a/*.arrow": 14} {
		if got := storagetest.MustOpen(t, path, storage.Options{Cache: t.TempDir()}).Len(); got != want {
			t.Errorf("%s has %d rows, want %d", path, got, want)
		}
	}
	if got := storagetest.MustOpen(t, "{a,a/backup}", storage.Options{Cache: t.TempDir(), Split: "*"}).Len(); got != 20 {
		t.Errorf("a directory and its copy have %d rows, want 20", got)
	}
	var problem string
	v, err := verify.Dataset("a", storage.Options{}, nil, func(p verify.Problem) { problem = p.String() })
	if err != nil || v.Rows != 10 || v.Bad != 1 || !strings.Contains(problem, "part-00003.arrow: file is not listed in a/index.json") {
		t.Errorf("Verify: %+v, %v, %s", v, err, problem)
	}
}

func TestFilesNotInManifestCauseWarning(t *testing.T) {
	t.Chdir(writeShardsWithUnlistedFiles(t))
	for path, want := range map[string]string{"a": "a/backup/index.json and 9 more: skipping files", "b": ""} {
		got := ""
		storagetest.MustOpen(t, path, storage.Options{Warn: func(text string) { got += text }})
		if before, _, _ := strings.Cut(got, " that are not listed"); before != want {
			t.Errorf("%s: the warning is %q, want %q", path, got, want)
		}
	}
}

func TestRemoteManifestDeterminesWhichFilesAreRead(t *testing.T) {
	files, hub := os.DirFS(writeShardsWithUnlistedFiles(t)), hubtest.Start(t)
	err := fs.WalkDir(files, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || name == "b/part-00001.arrow" {
			return err
		}
		content, err := fs.ReadFile(files, name)
		hub.Put(name, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	opts := storage.Options{Cache: t.TempDir()}
	if _, err := storage.Open("hf://datasets/user/set/b", opts); err == nil || !strings.Contains(err.Error(), "hf://datasets/user/set/b/part-00001.arrow: file is missing") {
		t.Errorf("a missing shard: %v", err)
	}
	for _, offline := range []string{"0", "1"} {
		t.Setenv("HF_HUB_OFFLINE", offline)
		table := storagetest.MustOpen(t, "hf://datasets/user/set/a", opts)
		if got := table.Len(); got != 10 {
			t.Errorf("offline %s: %d rows, want 10", offline, got)
		}
		table.Close()
	}

	// Removing all entries, as the cache command does, must leave only the user's file.
	storagetest.WriteUserFiles(t, opts.Cache, "remote-listings/abc.list")
	entries, err := cachedir.Describe(opts.Cache)
	for _, e := range entries {
		err = errors.Join(err, e.Remove())
	}
	if left := storagetest.MustGlob(t, opts.Cache, "*", "*"); err != nil || len(left) != 1 {
		t.Errorf("remaining files = %q, error %v; want only the user's file", left, err)
	}
}
