package shards_test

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
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// recordingServer is an HTTP file server that records which files are downloaded.
type watchedStore struct {
	*testserver.Server
	url string // base URL, with a trailing slash
}

// newRecordingServer starts an HTTP server that serves the files in dir and records the requests.
func newWatchedStore(t *testing.T, dir string) watchedStore {
	s := testserver.Dir(t, dir)
	return watchedStore{s, s.URL + "/"}
}

// takeDownloads returns the sorted names of the data files that were downloaded since the last call, and clears the
// request log.
func (s watchedStore) touched() (names []string) {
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
func putFiles(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func copyOfDir(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// quietOptions returns a copy of opts that discards warnings. If opts.Cache is empty, the copy uses a new temporary
// directory.
func quietly(t *testing.T, opts shards.Options) shards.Options {
	if opts.Warn = func(string) {}; opts.Cache == "" {
		opts.Cache = t.TempDir()
	}
	return opts
}

// writeIndex writes an index for the dataset at path to file, and returns file.
func writeIndex(t *testing.T, path, file string, opts shards.Options) string {
	t.Helper()
	if complete, err := shards.WriteIndex(path, file, shards.IndexOptions{Options: quietly(t, opts)}); err != nil || !complete {
		t.Fatalf("WriteIndex(%s) = %v, %v", path, complete, err)
	}
	return file
}

// summarizeDataset reads the dataset at path, and returns a string for comparisons that contains its shard sizes, its
// schema and a hash of each column.
func contentOf(t *testing.T, path string, opts shards.Options) (string, error) {
	table, err := shards.Open(path, quietly(t, opts))
	if err != nil {
		return "", err
	}
	defer table.Close()
	b, err := table.Read(t.Context(), all(table))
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
func sameContent(t *testing.T, data string, of shards.Options, with shards.Options, others ...string) {
	t.Helper()
	hasContent(t, mustContent(t, data, of), with, others...)
}

// mustSummarizeDataset is like summarizeDataset, but fails the test on error.
func mustContent(t *testing.T, path string, opts shards.Options) string {
	t.Helper()
	content, err := contentOf(t, path, opts)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// checkSummary checks that summarizeDataset returns want for each path.
func hasContent(t *testing.T, want string, with shards.Options, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if got, err := contentOf(t, path, with); err != nil || got != want {
			t.Errorf("%s, whole %v: got %v\n%.600s\nwant\n%.600s", path, with.Whole, err, got, want)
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
func numberedFiles(t *testing.T, ending string, n int) map[string]string {
	files := map[string]string{}
	for i := 0; i < 2*n; i += 2 {
		files[fmt.Sprintf("%02d%s", i, ending)] = numberedFile(t, ending, i)
	}
	return files
}

// encodeSingleRowFile returns the content of a Parquet or JSON Lines file, depending on ext. Its only row has the ID
// 100+i and 10 kB of text.
func numberedFile(t *testing.T, ending string, i int) string {
	row := idRow{int64(100 + i), strings.Repeat("a", 10_000)}
	if ending == ".parquet" {
		return parquetOf(t, row)
	}
	return fmt.Sprintf("{\"id\":%d,\"text\":%q}\n", row.ID, row.Text)
}

// bracePattern returns a pattern, such as "{a.csv,b.csv}", that lists the names in files in sorted order.
func braced(files map[string]string) string {
	return "{" + strings.Join(slices.Sorted(maps.Keys(files)), ",") + "}"
}

func TestIndexOfEveryFormat(t *testing.T) {
	dir := putFiles(t, copyOfDir(t, "internal/format/testdata"), map[string]string{
		"hive/year=1/a b#.csv": "x,city\n1,Rome\n", "hive/year=new/b.csv": "x,city\n1.5,Bern\n2,\n",
		"nested/a.jsonl": `{"a":{"b":1},"c":{"d":2},"n":null}`, "nested/b.jsonl": `{"a":{"b":2.5},"e":"x"}`, "nested/c.jsonl": "",
		"mixed/a.jsonl": `{"a":1}`, "mixed/b.jsonl": `{"a":"x"}`,
		"bad/a.jsonl":               "{\"a\":1}\n{\n{\"a\":2}\n",
		"spark/part-00000-c000.csv": "a,1\nb,2\n", "spark/part-00001-c000.csv": "c,3\n",
		"splits/train.csv": "c\nx\ny\n", "splits/test.csv": "c\ny\n",
		"marked/0.bin": "\x07\x01\x02\x07", "marked/1.bin": "\x03\x07\x04", "text/a.txt": "one\ntwo\n",
	})
	if err := os.CopyFS(filepath.Join(dir, "ours"), os.DirFS(ragged(20).write(t, 7, 3))); err != nil {
		t.Fatal(err)
	}
	store := newWatchedStore(t, dir)
	for path, opts := range map[string]shards.Options{
		"datasets.parquet": {}, "table.feather": {}, "arrays.npz": {}, "npy": {}, "idx": {}, "images": {}, "described/jsonl": {},
		"mds/zstd": {}, "tfrecord": {}, "webdataset": {}, "ours": {}, "nested": {}, "mixed": {}, "spark": {}, "text": {}, "hive/year=1": {},
		"tokens/megatron.bin": {Tokens: 4, Documents: true},
		"marked":              {TokenType: batch.Uint8, Documents: true, EndOfText: 7},
		"hive":                {Types: map[string]string{"city": "category"}},
		"splits":              {Split: "test", Types: map[string]string{"c": "category"}},
		"bad":                 {SkipBad: 1},
	} {
		t.Run(path, func(t *testing.T) {
			data, name := filepath.Join(dir, path), strings.ReplaceAll(path, "/", "-")+".index"
			file := writeIndex(t, data, filepath.Join(dir, name), opts)
			store.touched()
			table := open(t, store.url+name, quietly(t, shards.Options{Nulls: true}))
			if got := store.touched(); got != nil {
				t.Errorf("Open has read %q", got)
			}
			opts.Nulls = true
			sameContent(t, data, opts, shards.Options{Nulls: true}, file, store.url+name)
			if testing.Short() {
				return // the remaining checks exercise no additional concurrent code
			}
			opts.Whole = true
			sameContent(t, data, opts, opts, file)
			if v, err := shards.VerifyWith(file, quietly(t, shards.Options{}), nil, func(p shards.Problem) { t.Error(p) }); err != nil || v.Rows != table.Len() {
				t.Errorf("Verify = %+v, %v", v, err)
			}
		})
	}
	for path, opts := range map[string]shards.Options{
		"nested": {Whole: true, Nulls: true, Columns: []string{"a.b", "c"}},
		"spark":  {Types: map[string]string{"f0": "category"}},
	} {
		sameContent(t, filepath.Join(dir, path), opts, opts, filepath.Join(dir, path+".index"))
	}
	if _, err := contentOf(t, filepath.Join(dir, "splits.index"), shards.Options{Split: "train"}); err == nil || !strings.Contains(err.Error(), "Options.Split differs") {
		t.Errorf("another split: %v", err)
	}
}

func TestIndexReadsOnlyWhatIsNeeded(t *testing.T) {
	files := numberedFiles(t, ".parquet", 5)
	store := newWatchedStore(t, putFiles(t, t.TempDir(), files))
	data := store.url + braced(files)
	table := open(t, writeIndex(t, data, filepath.Join(t.TempDir(), "any name"), shards.Options{}), quietly(t, shards.Options{}))
	store.touched()
	if ids, got := integersIn(t, table, "id", 3), store.touched(); ids[0] != 106 || !table.Remote() || !slices.Equal(got, []string{"06.parquet"}) {
		t.Errorf("row 3 has ID %v and downloaded %q, want 106 from the remote file 06.parquet", ids, got)
	}
	cache := t.TempDir()
	if open(t, data, shards.Options{Cache: cache}); matches(t, cache, "*", "*", "shards") != nil {
		t.Error("Open has decoded remote rows")
	}
	store.touched()
	if open(t, data, shards.Options{Cache: cache, Columns: []string{"id"}}); store.touched() != nil {
		t.Error("another table has read footers again")
	}
}

func TestFileDiffersFromIndex(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, name := numberedFiles(t, ending, 2), "02"+ending
		dir := putFiles(t, t.TempDir(), files)
		store := newWatchedStore(t, dir)
		local := writeIndex(t, dir, filepath.Join(dir, "a.index"), shards.Options{})
		remote := writeIndex(t, store.url+braced(files), filepath.Join(t.TempDir(), "b.index"), shards.Options{})
		sameContent(t, dir, shards.Options{}, shards.Options{}, remote, filepath.Join(copyOfDir(t, dir), "a.index"))
		for _, text := range []string{strings.Replace(files[name], "aaaa", "aaab", 1), files[name] + "\n", ""} {
			putFiles(t, dir, map[string]string{name: text})
			err := os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(1e9, 0))
			if text == "" {
				err = os.Remove(filepath.Join(dir, name))
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{local, remote, store.url + "a.index"} {
				table := open(t, path, quietly(t, shards.Options{}))
				integersIn(t, table, "id", 0)
				if _, err := table.Read(t.Context(), batch.Step{Samples: []int{1}}); err == nil || !strings.Contains(err.Error(), name) {
					t.Errorf("%s, with %d bytes in %s: %v", path, len(text), name, err)
				}
			}
		}
	}
}

func TestIndexOfAServerWithoutVersions(t *testing.T) {
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("x\n1\n"))
	}))
	data, file, warnings := server.URL+"/a.csv", filepath.Join(t.TempDir(), "a.index"), ""
	opts := shards.Options{Cache: t.TempDir(), Warn: func(message string) { warnings += message }}
	if _, err := shards.WriteIndex(data, file, shards.IndexOptions{Options: opts}); err != nil || !strings.Contains(warnings, "no ETag") {
		t.Fatalf("got error %v, warnings %q; want a warning about the missing ETag", err, warnings)
	}
	server.SetFault(testserver.ETag("1"))
	sameContent(t, data, shards.Options{}, shards.Options{}, file)
}

func TestIndexDoesNotSpoilItsFolder(t *testing.T) {
	dir := putFiles(t, t.TempDir(), map[string]string{"a.json": `[{"x":1},{"x":2}]`})
	if _, err := shards.WriteIndex(dir, filepath.Join(dir, "idx.json"), shards.IndexOptions{Options: quietly(t, shards.Options{})}); err == nil || !strings.Contains(err.Error(), "use the extension .index") {
		t.Errorf("index named like a data file: got %v, want advice to use .index", err)
	}
	for _, file := range []string{filepath.Join(dir, "index.json"), dir + "-idx.json"} {
		sameContent(t, dir, shards.Options{}, shards.Options{}, writeIndex(t, dir, file, shards.Options{}))
	}
}

func TestRemoteIndexStaysOnItsHost(t *testing.T) {
	files, public := numberedFiles(t, ".jsonl", 2), t.TempDir()
	private := putFiles(t, t.TempDir(), files)
	other, host := newWatchedStore(t, private), newWatchedStore(t, public)
	for _, data := range []string{private, other.url + braced(files)} {
		opts := shards.Options{Cache: t.TempDir()}
		sameContent(t, data, opts, opts, writeIndex(t, data, filepath.Join(public, "a.index"), opts)) // this fills the cache
		other.touched()
		if _, err := contentOf(t, host.url+"a.index", opts); err == nil || !strings.Contains(err.Error(), "only refer to its own host") || other.touched() != nil {
			t.Errorf("an index of %s: %v", data, err)
		}
	}
}

// An index that is built by several partial jobs, in any order, equals an index that is built at once. Rerunning a
// finished or canceled job does not download the indexed files again.
func TestIndexInPartsAndAfterAnInterruption(t *testing.T) {
	for _, ending := range []string{".jsonl", ".parquet"} {
		files, out := numberedFiles(t, ending, 6), t.TempDir()
		store, file := newWatchedStore(t, putFiles(t, t.TempDir(), files)), filepath.Join(out, "a.index")
		data, opts := store.url+braced(files), quietly(t, shards.Options{})
		want, _ := os.ReadFile(writeIndex(t, data, filepath.Join(t.TempDir(), "a.index"), opts))
		store.touched()
		for k, run := range []struct{ part, reads int }{{2, 2}, {0, 2}, {2, 0}, {1, 2}, {0, 0}} {
			complete, err := shards.WriteIndex(data, file, shards.IndexOptions{Options: opts, Part: run.part, Parts: 3})
			if got := store.touched(); err != nil || complete != (k >= 3) || len(got) != run.reads {
				t.Fatalf("run %d: got %v, %v, and has read %q", k, complete, err, got)
			}
		}
		if got, _ := os.ReadFile(file); string(got) != string(want) || len(list(t, out)) != 1 || matches(t, opts.Cache, "*", "*", "shards") != nil {
			t.Errorf("the partial jobs built a different index or left files behind: %q", list(t, out))
		}
		if ending == ".parquet" {
			continue
		}
		ctx, cancel := context.WithCancel(t.Context())
		stopping := opts
		stopping.Context, stopping.Progress = ctx, func(p shards.Progress) {
			if p.Done == len(files) {
				cancel()
			}
		}
		_, err := shards.WriteIndex(data, file, shards.IndexOptions{Options: stopping})
		cancel()
		store.touched()
		if writeIndex(t, data, file, opts); !errors.Is(err, context.Canceled) || store.touched() != nil {
			t.Errorf("after %v, files were read again", err)
		}
		plant(t, out, "mine")
		if _, err := shards.WriteIndex(data, filepath.Join(out, "mine"), shards.IndexOptions{Options: opts}); !errors.Is(err, fs.ErrExist) {
			t.Errorf("over another file: %v", err)
		}
	}
}

// WriteIndex takes the row counts from a WebDataset shard list (wids.json) instead of downloading every tar file. A
// wrong count is detected when the file is read.
func TestIndexUsesTheCountsOfWids(t *testing.T) {
	dir := t.TempDir()
	store := newWatchedStore(t, dir)
	writeArchive(t, filepath.Join(dir, "0.tar"), randomImages(2, 100))
	writeArchive(t, filepath.Join(dir, "1.tar"), randomImages(3, 100))
	for _, rows := range []int{3, 4} {
		putFiles(t, dir, map[string]string{"wids.json": fmt.Sprintf(`{"wids_version":1,"shardlist":[{"url":"0.tar","nsamples":2},{"url":"1.tar","nsamples":%d}]}`, rows)})
		store.touched()
		file := writeIndex(t, store.url+"wids.json", filepath.Join(dir, "a.index"), shards.Options{})
		if got := store.touched(); slices.Contains(got, "1.tar") {
			t.Errorf("downloaded %q, want no download of 1.tar", got)
		}
		if rows == 3 {
			sameContent(t, store.url+"{0,1}.tar", shards.Options{Nulls: true}, shards.Options{Nulls: true}, file, store.url+"wids.json", filepath.Join(dir, "wids.json"))
		} else if _, err := contentOf(t, file, shards.Options{Nulls: true}); err == nil || !strings.Contains(err.Error(), "1.tar differs from the index") {
			t.Errorf("a wrong count: %v", err)
		}
	}
}
