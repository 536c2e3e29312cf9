package storage_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
)

func checkRefused(t *testing.T, path string, opts storage.Options, want string) {
	t.Helper()
	if table, err := storage.Open(path, opts); err == nil {
		table.Close()
		t.Errorf("%s opened, want an error with %q", path, want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %q, want %q", path, err, want)
	}
}

// The error for a copy suggests reading every file, so it must not hide that some of them may be held out.
func TestHeldOutDataIsReportedBeforeOtherDoubts(t *testing.T) {
	const rows = `{"id":1}` + "\n" + `{"id":2}` + "\n"
	files := map[string]string{"reviews.jsonl": rows, "reviews (1).jsonl": rows, "final_test.jsonl": `{"id":9}`}
	checkRefused(t, writeFiles(t, t.TempDir(), files), storage.Options{Cache: t.TempDir()}, "if these are not held-out data")
	files = map[string]string{"a-0-of-3.tar": encodeTar(t, "0.txt"), "a-0-of-3.tar.idx": "1", "a-2-of-3.tar": encodeTar(t, "1.txt")}
	files[".nv-meta/split.yaml"] = "split_parts:\n  train:\n  - a-0-of-3.tar\n  val:\n  - a-2-of-3.tar\n"
	checkRefused(t, writeFiles(t, t.TempDir(), files), storage.Options{Cache: t.TempDir()}, "if these are not held-out data")
}

func TestAdviceForMissingArchivesKeepsTheCheckOfTheirMembers(t *testing.T) {
	archive := encodeTar(t, "train/0.txt", "test/1.txt")
	dir := writeFiles(t, t.TempDir(), map[string]string{"a-0-of-3.tar": archive, "a-2-of-3.tar": encodeTar(t, "train/2.txt")})
	opts := storage.Options{Cache: t.TempDir(), Split: "train"}
	checkRefused(t, dir, opts, "provided that the archives contain no held-out data, or list the files in braces")
	checkRefused(t, dir+"/a-{0,2}-of-3.tar", opts, "different splits")
}

func TestCachedRowsDoNotSettleADoubt(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{"a.tar": encodeTar(t, "cat/0.txt", "val/cat/1.txt")})
	opts := storage.Options{Cache: t.TempDir(), Split: "all"}
	table, err := storage.Open(dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	table.Close()
	opts.Split = ""
	checkRefused(t, dir, opts, "different splits")
}
