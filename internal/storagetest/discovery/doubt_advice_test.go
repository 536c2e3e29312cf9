package discovery_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// The error for a copy suggests reading every file, so it must not hide that some of them may be held out.
func TestHeldOutDataIsReportedBeforeOtherDoubts(t *testing.T) {
	const rows = `{"id":1}` + "\n" + `{"id":2}` + "\n"
	files := map[string]string{"reviews.jsonl": rows, "reviews (1).jsonl": rows, "final_test.jsonl": `{"id":9}`}
	storagetest.CheckRefused(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{Cache: t.TempDir()}, "if these are not held-out data")
	files = map[string]string{"a-0-of-3.tar": encodeTar(t, "0.txt"), "a-0-of-3.tar.idx": "1", "a-2-of-3.tar": encodeTar(t, "1.txt")}
	files[".nv-meta/split.yaml"] = "split_parts:\n  train:\n  - a-0-of-3.tar\n  val:\n  - a-2-of-3.tar\n"
	storagetest.CheckRefused(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{Cache: t.TempDir()}, "if these are not held-out data")
}

func TestAdviceForMissingArchivesKeepsTheCheckOfTheirMembers(t *testing.T) {
	archive := encodeTar(t, "train/0.txt", "test/1.txt")
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a-0-of-3.tar": archive, "a-2-of-3.tar": encodeTar(t, "train/2.txt")})
	opts := storage.Options{Cache: t.TempDir(), Split: "train"}
	storagetest.CheckRefused(t, dir, opts, "provided that the archives contain no held-out data, or list the files in braces")
	storagetest.CheckRefused(t, dir+"/a-{0,2}-of-3.tar", opts, "different splits")
}

func TestCachedRowsDoNotSettleADoubt(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.tar": encodeTar(t, "cat/0.txt", "val/cat/1.txt")})
	opts := storage.Options{Cache: t.TempDir(), Split: "all"}
	table, err := storage.Open(dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	table.Close()
	opts.Split = ""
	storagetest.CheckRefused(t, dir, opts, "different splits")
}
