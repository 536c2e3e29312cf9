package indexes_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestIndexMatchesDirectReadForEveryFormat(t *testing.T) {
	dir := storagetest.WriteFiles(t, storagetest.CopyToTempDir(t, "../../storage/format/testdata"), map[string]string{
		"hive/year=1/a b#.csv": "x,city\n1,Rome\n", "hive/year=new/b.csv": "x,city\n1.5,Bern\n2,\n",
		"nested/a.jsonl": `{"a":{"b":1},"c":{"d":2},"n":null}`, "nested/b.jsonl": `{"a":{"b":2.5},"e":"x"}`, "nested/c.jsonl": "",
		"mixed/a.jsonl": `{"a":1}`, "mixed/b.jsonl": `{"a":"x"}`,
		"bad/a.jsonl":               "{\"a\":1}\n{\n{\"a\":2}\n",
		"spark/part-00000-c000.csv": "a,1\nb,2\n", "spark/part-00001-c000.csv": "c,3\n",
		"splits/train.csv": "c\nx\ny\n", "splits/test.csv": "c\ny\n",
		"marked/0.bin": "\x07\x01\x02\x07", "marked/1.bin": "\x03\x07\x04", "text/a.txt": "one\ntwo\n",
	})
	if err := os.CopyFS(filepath.Join(dir, "ours"), os.DirFS(storagetest.NewRaggedTable(20).Write(t, 7, 3))); err != nil {
		t.Fatal(err)
	}
	store := storagetest.NewRecordingServer(t, dir)
	datasets := map[string]storage.Options{
		"datasets.parquet": {}, "table.feather": {}, "arrays.npz": {}, "npy": {}, "idx": {}, "images": {}, "described/jsonl": {},
		"mds/zstd": {}, "tfrecord": {}, "webdataset": {}, "ours": {}, "nested": {}, "mixed": {}, "spark": {}, "text": {}, "hive/year=1": {},
		"tokens/megatron.bin": {Tokens: 4, Documents: true},
		"marked":              {TokenType: batch.Uint8, Documents: true, EndOfText: 7},
		"hive":                {Types: map[string]string{"city": "category"}},
		"splits":              {Split: "test", Types: map[string]string{"c": "category"}},
		"bad":                 {SkipBad: 1},
	}
	subset := []string{"nested", "spark", "splits", "images", "tokens/megatron.bin", "ours", "bad"} // the first three are used below
	for _, path := range long.Pick(t, slices.Sorted(maps.Keys(datasets)), subset) {
		opts := datasets[path]
		t.Run(path, func(t *testing.T) {
			data, name := filepath.Join(dir, path), strings.ReplaceAll(path, "/", "-")+".index"
			file := storagetest.WriteIndex(t, data, filepath.Join(dir, name), opts)
			store.TakeDownloads()
			table := storagetest.MustOpen(t, store.BaseURL+name, storagetest.QuietOptions(t, storage.Options{Nulls: true}))
			if got := store.TakeDownloads(); got != nil {
				t.Errorf("Open has read %q", got)
			}
			opts.Nulls = true
			storagetest.CheckSameContent(t, data, opts, storage.Options{Nulls: true}, file, store.BaseURL+name)
			if testing.Short() {
				return // the remaining checks exercise no additional concurrent code
			}
			opts.Whole = true
			storagetest.CheckSameContent(t, data, opts, opts, file)
			if v, err := verify.Dataset(file, storagetest.QuietOptions(t, storage.Options{}), nil, func(p verify.Problem) { t.Error(p) }); err != nil || v.Rows != table.Len() {
				t.Errorf("Verify = %+v, %v", v, err)
			}
		})
	}
	for path, opts := range map[string]storage.Options{
		"nested": {Whole: true, Nulls: true, Columns: []string{"a.b", "c"}},
		"spark":  {Types: map[string]string{"f0": "category"}},
	} {
		storagetest.CheckSameContent(t, filepath.Join(dir, path), opts, opts, filepath.Join(dir, path+".index"))
	}
	if _, err := storagetest.SummarizeDataset(t, filepath.Join(dir, "splits.index"), storage.Options{Split: "train"}); err == nil || !strings.Contains(err.Error(), "Options.Split differs") {
		t.Errorf("another split: %v", err)
	}
}

func TestIndexedDatasetDownloadsOnlyNeededFiles(t *testing.T) {
	files := storagetest.NumberedFiles(t, ".parquet", 5)
	store := storagetest.NewRecordingServer(t, storagetest.WriteFiles(t, t.TempDir(), files))
	data := store.BaseURL + storagetest.BracePattern(files)
	table := storagetest.MustOpen(t, storagetest.WriteIndex(t, data, filepath.Join(t.TempDir(), "any name"), storage.Options{}), storagetest.QuietOptions(t, storage.Options{}))
	store.TakeDownloads()
	if ids, got := storagetest.ReadInt64Column(t, table, "id", 3), store.TakeDownloads(); ids[0] != 106 || !table.Remote() || !slices.Equal(got, []string{"06.parquet"}) {
		t.Errorf("row 3 has ID %v and downloaded %q, want 106 from the remote file 06.parquet", ids, got)
	}
	cache := t.TempDir()
	if storagetest.MustOpen(t, data, storage.Options{Cache: cache}); storagetest.MustGlob(t, cache, "*", "*", "shards") != nil {
		t.Error("Open has decoded remote rows")
	}
	store.TakeDownloads()
	if storagetest.MustOpen(t, data, storage.Options{Cache: cache, Columns: []string{"id"}}); store.TakeDownloads() != nil {
		t.Error("another table has read footers again")
	}
}

func TestFileModifiedAfterIndexingIsDetected(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, name := storagetest.NumberedFiles(t, ending, 2), "02"+ending
		dir := storagetest.WriteFiles(t, t.TempDir(), files)
		store := storagetest.NewRecordingServer(t, dir)
		local := storagetest.WriteIndex(t, dir, filepath.Join(dir, "a.index"), storage.Options{})
		remote := storagetest.WriteIndex(t, store.BaseURL+storagetest.BracePattern(files), filepath.Join(t.TempDir(), "b.index"), storage.Options{})
		storagetest.CheckSameContent(t, dir, storage.Options{}, storage.Options{}, remote, filepath.Join(storagetest.CopyToTempDir(t, dir), "a.index"))
		for _, text := range []string{strings.Replace(files[name], "aaaa", "aaab", 1), files[name] + "\n", ""} {
			storagetest.WriteFiles(t, dir, map[string]string{name: text})
			err := os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(1e9, 0))
			if text == "" {
				err = os.Remove(filepath.Join(dir, name))
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{local, remote, store.BaseURL + "a.index"} {
				table := storagetest.MustOpen(t, path, storagetest.QuietOptions(t, storage.Options{}))
				storagetest.ReadInt64Column(t, table, "id", 0)
				if _, err := table.Read(t.Context(), batch.Step{Samples: []int{1}}); err == nil || !strings.Contains(err.Error(), name) {
					t.Errorf("%s, with %d bytes in %s: %v", path, len(text), name, err)
				}
			}
		}
	}
}

func TestWriteIndexWarnsIfServerSendsNoETag(t *testing.T) {
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("x\n1\n"))
	}))
	data, file, warnings := server.URL+"/a.csv", filepath.Join(t.TempDir(), "a.index"), ""
	opts := storage.Options{Cache: t.TempDir(), Warn: func(message string) { warnings += message }}
	if _, err := storage.WriteIndex(data, file, storage.IndexOptions{Options: opts}); err != nil || !strings.Contains(warnings, "no ETag") {
		t.Fatalf("got error %v, warnings %q; want a warning about the missing ETag", err, warnings)
	}
	server.SetFault(testserver.ETag("1"))
	storagetest.CheckSameContent(t, data, storage.Options{}, storage.Options{}, file)
}

func TestIndexFileIsNeverMistakenForData(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.json": `[{"x":1},{"x":2}]`})
	if _, err := storage.WriteIndex(dir, filepath.Join(dir, "idx.json"), storage.IndexOptions{Options: storagetest.QuietOptions(t, storage.Options{})}); err == nil || !strings.Contains(err.Error(), "use the extension .index") {
		t.Errorf("index named like a data file: got %v, want advice to use .index", err)
	}
	for _, file := range []string{filepath.Join(dir, "index.json"), dir + "-idx.json"} {
		storagetest.CheckSameContent(t, dir, storage.Options{}, storage.Options{}, storagetest.WriteIndex(t, dir, file, storage.Options{}))
	}
}

func TestRemoteIndexCannotReferToOtherHosts(t *testing.T) {
	files, public := storagetest.NumberedFiles(t, ".jsonl", 2), t.TempDir()
	private := storagetest.WriteFiles(t, t.TempDir(), files)
	other, host := storagetest.NewRecordingServer(t, private), storagetest.NewRecordingServer(t, public)
	for _, data := range []string{private, other.BaseURL + storagetest.BracePattern(files)} {
		opts := storage.Options{Cache: t.TempDir()}
		storagetest.CheckSameContent(t, data, opts, opts, storagetest.WriteIndex(t, data, filepath.Join(public, "a.index"), opts)) // this fills the cache
		other.TakeDownloads()
		if _, err := storagetest.SummarizeDataset(t, host.BaseURL+"a.index", opts); err == nil || !strings.Contains(err.Error(), "only refer to its own host") || other.TakeDownloads() != nil {
			t.Errorf("an index of %s: %v", data, err)
		}
	}
}

// An index that is built by several partial jobs, in any order, equals an index that is built at once. Rerunning a
// finished or canceled job does not download the indexed files again.
func TestWriteIndexCanBePartitionedAndResumed(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, out := storagetest.NumberedFiles(t, ending, 6), t.TempDir()
		store, file := storagetest.NewRecordingServer(t, storagetest.WriteFiles(t, t.TempDir(), files)), filepath.Join(out, "a.index")
		data, opts := store.BaseURL+storagetest.BracePattern(files), storagetest.QuietOptions(t, storage.Options{})
		want, _ := os.ReadFile(storagetest.WriteIndex(t, data, filepath.Join(t.TempDir(), "a.index"), opts))
		store.TakeDownloads()
		for k, run := range []struct{ part, reads int }{{2, 2}, {0, 2}, {2, 0}, {1, 2}, {0, 0}} {
			complete, err := storage.WriteIndex(data, file, storage.IndexOptions{Options: opts, Part: run.part, Parts: 3})
			if got := store.TakeDownloads(); err != nil || complete != (k >= 3) || len(got) != run.reads {
				t.Fatalf("run %d: got %v, %v, and has read %q", k, complete, err, got)
			}
		}
		if got, _ := os.ReadFile(file); string(got) != string(want) || len(storagetest.ListDir(t, out)) != 1 || storagetest.MustGlob(t, opts.Cache, "*", "*", "shards") != nil {
			t.Errorf("the partial jobs built a different index or left files behind: %q", storagetest.ListDir(t, out))
		}
		if ending == ".parquet" {
			continue
		}
		ctx, cancel := context.WithCancel(t.Context())
		stopping := opts
		stopping.Context, stopping.Progress = ctx, func(p storage.Progress) {
			if p.Done == len(files) {
				cancel()
			}
		}
		_, err := storage.WriteIndex(data, file, storage.IndexOptions{Options: stopping})
		cancel()
		store.TakeDownloads()
		if storagetest.WriteIndex(t, data, file, opts); !errors.Is(err, context.Canceled) || store.TakeDownloads() != nil {
			t.Errorf("after %v, files were read again", err)
		}
		storagetest.WriteUserFiles(t, out, "mine")
		if _, err := storage.WriteIndex(data, filepath.Join(out, "mine"), storage.IndexOptions{Options: opts}); !errors.Is(err, fs.ErrExist) {
			t.Errorf("over another file: %v", err)
		}
	}
}

// WriteIndex takes the row counts from a WebDataset shard list (wids.json) instead of downloading every tar file. A
// wrong count is detected when the file is read.
func TestWriteIndexUsesWebDatasetSampleCounts(t *testing.T) {
	dir := t.TempDir()
	store := storagetest.NewRecordingServer(t, dir)
	storagetest.WriteImageTar(t, filepath.Join(dir, "0.tar"), storagetest.RandomImages(2, 100))
	storagetest.WriteImageTar(t, filepath.Join(dir, "1.tar"), storagetest.RandomImages(3, 100))
	for _, rows := range []int{3, 4} {
		storagetest.WriteFiles(t, dir, map[string]string{"wids.json": fmt.Sprintf(`{"wids_version":1,"shardlist":[{"url":"0.tar","nsamples":2},{"url":"1.tar","nsamples":%d}]}`, rows)})
		store.TakeDownloads()
		file := storagetest.WriteIndex(t, store.BaseURL+"wids.json", filepath.Join(dir, "a.index"), storage.Options{})
		if got := store.TakeDownloads(); slices.Contains(got, "1.tar") {
			t.Errorf("downloaded %q, want no download of 1.tar", got)
		}
		if rows == 3 {
			storagetest.CheckSameContent(t, store.BaseURL+"{0,1}.tar", storage.Options{Nulls: true}, storage.Options{Nulls: true}, file, store.BaseURL+"wids.json", filepath.Join(dir, "wids.json"))
		} else if _, err := storagetest.SummarizeDataset(t, file, storage.Options{Nulls: true}); err == nil || !strings.Contains(err.Error(), "1.tar differs from the index") {
			t.Errorf("a wrong count: %v", err)
		}
	}
}
