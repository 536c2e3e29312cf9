package storage_test

import (
	"context"
	"crypto/sha256"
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
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// recordingServer is an HTTP file server that records which files are downloaded.
type recordingServer struct {
	*testserver.Server
	url string // base URL, with a trailing slash
}

// newRecordingServer starts an HTTP server that serves the files in dir and records the requests.
func newRecordingServer(t *testing.T, dir string) recordingServer {
	s := testserver.Dir(t, dir)
	return recordingServer{s, s.URL + "/"}
}

// takeDownloads returns the sorted names of the data files that were downloaded since the last call, and clears the
// request log.
func (s recordingServer) takeDownloads() (names []string) {
	for _, r := range s.Requests("") {
		if r.Method == http.MethodGet && !strings.HasSuffix(r.Path, ".index") {
			names = append(names, r.Path[1:])
		}
	}
	s.Reset()
	slices.Sort(names)
	return slices.Compact(names)
}

// writeFiles writes files, a map from relative path to content, under dir. It returns dir.
func writeFiles(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.ToSlash(dir)
}

func copyToTempDir(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// quietOptions returns a copy of opts that discards warnings. If opts.Cache is empty, the copy uses a new temporary
// directory.
func quietOptions(t *testing.T, opts storage.Options) storage.Options {
	if opts.Warn = func(string) {}; opts.Cache == "" {
		opts.Cache = t.TempDir()
	}
	return opts
}

// writeIndex writes an index for the dataset at path to file, and returns file.
func writeIndex(t *testing.T, path, file string, opts storage.Options) string {
	t.Helper()
	if complete, err := storage.WriteIndex(path, file, storage.IndexOptions{Options: quietOptions(t, opts)}); err != nil || !complete {
		t.Fatalf("WriteIndex(%s) = %v, %v", path, complete, err)
	}
	return file
}

// summarizeDataset reads the dataset at path, and returns a string for comparisons that contains its shard sizes, its
// schema and a hash of each column.
func summarizeDataset(t *testing.T, path string, opts storage.Options) (string, error) {
	table, err := storage.Open(path, quietOptions(t, opts))
	if err != nil {
		return "", err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), allRowsStep(table))
	if err != nil {
		return "", err
	}
	defer b.Release()
	text := fmt.Sprint(table.Rows(), table.Categories(), table.Paths())
	for i, c := range table.Columns() {
		values := b.Layout.At(b.Slab, i)
		text += fmt.Sprintf("\n%v %s %q %v %.64x, SHA-256 %x", c.Field, c.Kind, c.Classes, values.Offsets, values.Data, sha256.Sum256(values.Data))
	}
	return text, nil
}

// checkSameContent checks that each dataset in paths, opened with opts, has the same content as the dataset at
// wantPath, opened with wantOpts.
func checkSameContent(t *testing.T, wantPath string, wantOpts storage.Options, opts storage.Options, paths ...string) {
	t.Helper()
	checkSummary(t, mustSummarizeDataset(t, wantPath, wantOpts), opts, paths...)
}

// mustSummarizeDataset is like summarizeDataset, but fails the test on error.
func mustSummarizeDataset(t *testing.T, path string, opts storage.Options) string {
	t.Helper()
	content, err := summarizeDataset(t, path, opts)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// checkSummary checks that summarizeDataset returns want for each path.
func checkSummary(t *testing.T, want string, opts storage.Options, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if got, err := summarizeDataset(t, path, opts); err != nil || got != want {
			t.Errorf("%s, whole %v: got %v\n%.600s\nwant\n%.600s", path, opts.Whole, err, got, want)
		}
	}
}

// idRow is a Parquet row with an ID column and a text column.
type idRow struct {
	ID   int64  `parquet:"id"`
	Text string `parquet:"text"`
}

// numberedFiles returns the contents of n single-row files, keyed by name. The names are even numbers (00, 02, ...)
// with the extension ext.
func numberedFiles(t *testing.T, ext string, n int) map[string]string {
	files := map[string]string{}
	for i := 0; i < 2*n; i += 2 {
		files[fmt.Sprintf("%02d%s", i, ext)] = encodeSingleRowFile(t, ext, i)
	}
	return files
}

// encodeSingleRowFile returns the content of a Parquet or JSON Lines file, depending on ext. Its only row has the ID
// 100+i and 10 kB of text.
func encodeSingleRowFile(t *testing.T, ext string, i int) string {
	row := idRow{int64(100 + i), strings.Repeat("a", 10_000)}
	if ext == ".parquet" {
		return encodeParquet(t, row)
	}
	return fmt.Sprintf("{\"id\":%d,\"text\":%q}\n", row.ID, row.Text)
}

// bracePattern returns a pattern, such as "{a.csv,b.csv}", that lists the names in files in sorted order.
func bracePattern(files map[string]string) string {
	return "{" + strings.Join(slices.Sorted(maps.Keys(files)), ",") + "}"
}

func TestIndexMatchesDirectReadForEveryFormat(t *testing.T) {
	dir := writeFiles(t, copyToTempDir(t, "format/testdata"), map[string]string{
		"hive/year=1/a b#.csv": "x,city\n1,Rome\n", "hive/year=new/b.csv": "x,city\n1.5,Bern\n2,\n",
		"nested/a.jsonl": `{"a":{"b":1},"c":{"d":2},"n":null}`, "nested/b.jsonl": `{"a":{"b":2.5},"e":"x"}`, "nested/c.jsonl": "",
		"mixed/a.jsonl": `{"a":1}`, "mixed/b.jsonl": `{"a":"x"}`,
		"bad/a.jsonl":               "{\"a\":1}\n{\n{\"a\":2}\n",
		"spark/part-00000-c000.csv": "a,1\nb,2\n", "spark/part-00001-c000.csv": "c,3\n",
		"splits/train.csv": "c\nx\ny\n", "splits/test.csv": "c\ny\n",
		"marked/0.bin": "\x07\x01\x02\x07", "marked/1.bin": "\x03\x07\x04", "text/a.txt": "one\ntwo\n",
	})
	if err := os.CopyFS(filepath.Join(dir, "ours"), os.DirFS(newRaggedTable(20).write(t, 7, 3))); err != nil {
		t.Fatal(err)
	}
	store := newRecordingServer(t, dir)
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
			file := writeIndex(t, data, filepath.Join(dir, name), opts)
			store.takeDownloads()
			table := mustOpen(t, store.url+name, quietOptions(t, storage.Options{Nulls: true}))
			if got := store.takeDownloads(); got != nil {
				t.Errorf("Open has read %q", got)
			}
			opts.Nulls = true
			checkSameContent(t, data, opts, storage.Options{Nulls: true}, file, store.url+name)
			if testing.Short() {
				return // the remaining checks exercise no additional concurrent code
			}
			opts.Whole = true
			checkSameContent(t, data, opts, opts, file)
			if v, err := storage.Verify(file, quietOptions(t, storage.Options{}), nil, func(p storage.Problem) { t.Error(p) }); err != nil || v.Rows != table.Len() {
				t.Errorf("Verify = %+v, %v", v, err)
			}
		})
	}
	for path, opts := range map[string]storage.Options{
		"nested": {Whole: true, Nulls: true, Columns: []string{"a.b", "c"}},
		"spark":  {Types: map[string]string{"f0": "category"}},
	} {
		checkSameContent(t, filepath.Join(dir, path), opts, opts, filepath.Join(dir, path+".index"))
	}
	if _, err := summarizeDataset(t, filepath.Join(dir, "splits.index"), storage.Options{Split: "train"}); err == nil || !strings.Contains(err.Error(), "Options.Split differs") {
		t.Errorf("another split: %v", err)
	}
}

func TestIndexedDatasetDownloadsOnlyNeededFiles(t *testing.T) {
	files := numberedFiles(t, ".parquet", 5)
	store := newRecordingServer(t, writeFiles(t, t.TempDir(), files))
	data := store.url + bracePattern(files)
	table := mustOpen(t, writeIndex(t, data, filepath.Join(t.TempDir(), "any name"), storage.Options{}), quietOptions(t, storage.Options{}))
	store.takeDownloads()
	if ids, got := readInt64Column(t, table, "id", 3), store.takeDownloads(); ids[0] != 106 || !table.Remote() || !slices.Equal(got, []string{"06.parquet"}) {
		t.Errorf("row 3 has ID %v and downloaded %q, want 106 from the remote file 06.parquet", ids, got)
	}
	cache := t.TempDir()
	if mustOpen(t, data, storage.Options{Cache: cache}); mustGlob(t, cache, "*", "*", "shards") != nil {
		t.Error("Open has decoded remote rows")
	}
	store.takeDownloads()
	if mustOpen(t, data, storage.Options{Cache: cache, Columns: []string{"id"}}); store.takeDownloads() != nil {
		t.Error("another table has read footers again")
	}
}

func TestFileModifiedAfterIndexingIsDetected(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, name := numberedFiles(t, ending, 2), "02"+ending
		dir := writeFiles(t, t.TempDir(), files)
		store := newRecordingServer(t, dir)
		local := writeIndex(t, dir, filepath.Join(dir, "a.index"), storage.Options{})
		remote := writeIndex(t, store.url+bracePattern(files), filepath.Join(t.TempDir(), "b.index"), storage.Options{})
		checkSameContent(t, dir, storage.Options{}, storage.Options{}, remote, filepath.Join(copyToTempDir(t, dir), "a.index"))
		for _, text := range []string{strings.Replace(files[name], "aaaa", "aaab", 1), files[name] + "\n", ""} {
			writeFiles(t, dir, map[string]string{name: text})
			err := os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(1e9, 0))
			if text == "" {
				err = os.Remove(filepath.Join(dir, name))
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{local, remote, store.url + "a.index"} {
				table := mustOpen(t, path, quietOptions(t, storage.Options{}))
				readInt64Column(t, table, "id", 0)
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
	checkSameContent(t, data, storage.Options{}, storage.Options{}, file)
}

func TestIndexFileIsNeverMistakenForData(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{"a.json": `[{"x":1},{"x":2}]`})
	if _, err := storage.WriteIndex(dir, filepath.Join(dir, "idx.json"), storage.IndexOptions{Options: quietOptions(t, storage.Options{})}); err == nil || !strings.Contains(err.Error(), "use the extension .index") {
		t.Errorf("index named like a data file: got %v, want advice to use .index", err)
	}
	for _, file := range []string{filepath.Join(dir, "index.json"), dir + "-idx.json"} {
		checkSameContent(t, dir, storage.Options{}, storage.Options{}, writeIndex(t, dir, file, storage.Options{}))
	}
}

func TestRemoteIndexCannotReferToOtherHosts(t *testing.T) {
	files, public := numberedFiles(t, ".jsonl", 2), t.TempDir()
	private := writeFiles(t, t.TempDir(), files)
	other, host := newRecordingServer(t, private), newRecordingServer(t, public)
	for _, data := range []string{private, other.url + bracePattern(files)} {
		opts := storage.Options{Cache: t.TempDir()}
		checkSameContent(t, data, opts, opts, writeIndex(t, data, filepath.Join(public, "a.index"), opts)) // this fills the cache
		other.takeDownloads()
		if _, err := summarizeDataset(t, host.url+"a.index", opts); err == nil || !strings.Contains(err.Error(), "only refer to its own host") || other.takeDownloads() != nil {
			t.Errorf("an index of %s: %v", data, err)
		}
	}
}

// An index that is built by several partial jobs, in any order, equals an index that is built at once. Rerunning a
// finished or canceled job does not download the indexed files again.
func TestWriteIndexCanBePartitionedAndResumed(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, out := numberedFiles(t, ending, 6), t.TempDir()
		store, file := newRecordingServer(t, writeFiles(t, t.TempDir(), files)), filepath.Join(out, "a.index")
		data, opts := store.url+bracePattern(files), quietOptions(t, storage.Options{})
		want, _ := os.ReadFile(writeIndex(t, data, filepath.Join(t.TempDir(), "a.index"), opts))
		store.takeDownloads()
		for k, run := range []struct{ part, reads int }{{2, 2}, {0, 2}, {2, 0}, {1, 2}, {0, 0}} {
			complete, err := storage.WriteIndex(data, file, storage.IndexOptions{Options: opts, Part: run.part, Parts: 3})
			if got := store.takeDownloads(); err != nil || complete != (k >= 3) || len(got) != run.reads {
				t.Fatalf("run %d: got %v, %v, and has read %q", k, complete, err, got)
			}
		}
		if got, _ := os.ReadFile(file); string(got) != string(want) || len(listDir(t, out)) != 1 || mustGlob(t, opts.Cache, "*", "*", "shards") != nil {
			t.Errorf("the partial jobs built a different index or left files behind: %q", listDir(t, out))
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
		store.takeDownloads()
		if writeIndex(t, data, file, opts); !errors.Is(err, context.Canceled) || store.takeDownloads() != nil {
			t.Errorf("after %v, files were read again", err)
		}
		writeUserFiles(t, out, "mine")
		if _, err := storage.WriteIndex(data, filepath.Join(out, "mine"), storage.IndexOptions{Options: opts}); !errors.Is(err, fs.ErrExist) {
			t.Errorf("over another file: %v", err)
		}
	}
}

// WriteIndex takes the row counts from a WebDataset shard list (wids.json) instead of downloading every tar file. A
// wrong count is detected when the file is read.
func TestWriteIndexUsesWebDatasetSampleCounts(t *testing.T) {
	dir := t.TempDir()
	store := newRecordingServer(t, dir)
	writeImageTar(t, filepath.Join(dir, "0.tar"), randomImages(2, 100))
	writeImageTar(t, filepath.Join(dir, "1.tar"), randomImages(3, 100))
	for _, rows := range []int{3, 4} {
		writeFiles(t, dir, map[string]string{"wids.json": fmt.Sprintf(`{"wids_version":1,"shardlist":[{"url":"0.tar","nsamples":2},{"url":"1.tar","nsamples":%d}]}`, rows)})
		store.takeDownloads()
		file := writeIndex(t, store.url+"wids.json", filepath.Join(dir, "a.index"), storage.Options{})
		if got := store.takeDownloads(); slices.Contains(got, "1.tar") {
			t.Errorf("downloaded %q, want no download of 1.tar", got)
		}
		if rows == 3 {
			checkSameContent(t, store.url+"{0,1}.tar", storage.Options{Nulls: true}, storage.Options{Nulls: true}, file, store.url+"wids.json", filepath.Join(dir, "wids.json"))
		} else if _, err := summarizeDataset(t, file, storage.Options{Nulls: true}); err == nil || !strings.Contains(err.Error(), "1.tar differs from the index") {
			t.Errorf("a wrong count: %v", err)
		}
	}
}
