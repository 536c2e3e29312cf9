package convert

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
	"github.com/shardfeed/shardfeed/shards"
)

// startFakeS3 starts a fake S3 server with an empty bucket. It returns the bucket, the server and an output URL in
// the bucket.
func startFakeS3(t *testing.T) (*testserver.Bucket, *testserver.Server, string) {
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	bucket := &testserver.Bucket{}
	server := testserver.StartS3(t, bucket)
	return bucket, server, "s3://" + bucket.Name + "/out"
}

// newMixedTypeTable returns a 40-row table with a nullable integer column, a text column and a list column.
func newMixedTypeTable(t *testing.T) *shards.Table {
	var text strings.Builder
	for i := range 40 {
		n := fmt.Sprint(i)
		if i%13 == 0 {
			n = "null"
		}
		fmt.Fprintf(&text, `{"n":%s,"text":"row %d","ids":[%s1]}`+"\n", n, i, strings.Repeat("2,", i%5))
	}
	file := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(file, []byte(text.String()), 0o666); err != nil {
		t.Fatal(err)
	}
	table, err := shards.Open(file, shards.Options{Nulls: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}

// checkBucketMatchesDir checks that bucket contains the same files as the local directory dir. It does not compare
// the contents of index.json.
func checkBucketMatchesDir(t *testing.T, bucket *testserver.Bucket, dir string) {
	t.Helper()
	var files []string
	filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files = append(files, name)
		}
		return err
	})
	keys := bucket.Keys()
	if len(keys) != len(files) {
		t.Fatalf("the bucket has %q, and the directory %q", keys, files)
	}
	for i, key := range keys {
		got, _ := bucket.Get(key)
		want, err := os.ReadFile(files[i])
		if err != nil || !bytes.Equal(got, want) && filepath.Base(key) != "index.json" {
			t.Fatalf("%s differs from %s (error %v)", key, files[i], err)
		}
	}
}

func TestUploadMatchesLocalConversion(t *testing.T) {
	for _, opts := range []Options{{Rows: 7, Parts: 1}, {Rows: 7, Parts: 3, Shuffle: true, Split: map[string]float64{"val": 0.3}}, {Parts: 3}} {
		bucket, _, url := startFakeS3(t)
		table, dir := newMixedTypeTable(t), filepath.Join(t.TempDir(), "out")
		var dirs []string
		for part := range opts.Parts {
			opts.Part = part
			_, local := Write(t.Context(), table, dir, opts)
			var err error
			dirs, err = Write(t.Context(), table, url+"/", opts)
			if local != nil || err != nil {
				t.Fatalf("local Write: %v; remote Write: %v", local, err)
			}
			if opts.Parts == 1 {
				continue
			}
			other := opts
			other.Rows = 8
			if _, err := Write(t.Context(), table, url, other); err == nil || !strings.Contains(err.Error(), "different conversion") {
				t.Errorf("Write with a different shard size returned %v, want an error about a different conversion", err)
			}
		}
		want := []string{url}
		if opts.Split != nil {
			want = []string{url + "/val", url + "/train"}
		}
		if !slices.Equal(dirs, want) {
			t.Errorf("the directories are %q, want %q", dirs, want)
		}
		before := bucket.Keys()
		opts.Part = 0
		_, err := Write(t.Context(), table, url, opts)
		if errors.Is(err, fs.ErrExist) != (opts.Parts == 1) || opts.Parts > 1 && err != nil || !slices.Equal(bucket.Keys(), before) {
			t.Errorf("after the end: error %v, objects %q", err, bucket.Keys())
		}
		if err := Check(url, Options{Parts: 2}); errors.Is(err, fs.ErrExist) != (opts.Parts == 1 || opts.Split != nil) {
			t.Errorf("%+v: Check of different conversion: %v", opts, err)
		}
		checkBucketMatchesDir(t, bucket, dir)
	}
}

// TestInterruptedUploadCanBeRetried interrupts the upload of a dataset with two splits at each write request in turn.
// Opening the output must either fail or return all rows, and rerunning the conversion must complete the upload.
func TestInterruptedUploadCanBeRetried(t *testing.T) {
	bucket, server, url := startFakeS3(t)
	table, _ := newSequenceTable(t, 4)
	opts := Options{Split: map[string]float64{"test": 0.5}}
	dir := filepath.Join(t.TempDir(), "out")
	if _, err := Write(t.Context(), table, dir, opts); err != nil {
		t.Fatal(err)
	}
	for n := 0; ; n++ {
		for _, key := range bucket.Keys() {
			bucket.Delete(key)
		}
		left := make(chan bool, n)
		for range n {
			left <- true
		}
		close(left)
		server.SetFault(testserver.If(func(r *http.Request) bool {
			return (r.Method == http.MethodPut || r.Method == http.MethodDelete) && !<-left
		},
			testserver.Status(http.StatusBadRequest, "Killed")))
		_, killed := Write(t.Context(), table, url, opts)
		server.SetFault(nil)
		if got, err := shards.Open(url, shards.Options{Split: "all"}); err == nil {
			if got.Len() != 4 {
				t.Errorf("write %d: the output has %d rows", n, got.Len())
			}
			got.Close()
		}
		if killed != nil {
			if _, err := Write(t.Context(), table, url, opts); err != nil {
				t.Fatalf("write %d: %v", n, err)
			}
		}
		checkBucketMatchesDir(t, bucket, dir)
		if killed == nil {
			return
		}
	}
}

// TestResumeSkipsUploadedShards interrupts a two-part conversion after its first shard is uploaded, and checks that
// the next run completes the output without uploading that shard again.
func TestResumeSkipsUploadedShards(t *testing.T) {
	bucket, server, url := startFakeS3(t)
	table, dir := newMixedTypeTable(t), filepath.Join(t.TempDir(), "out")
	opts := Options{Rows: 7, Parts: 2}
	isSecondShard := func(r *http.Request) bool { return strings.Contains(r.URL.Path, "part-00000-000001-") }
	server.SetFault(testserver.If(isSecondShard, testserver.Status(http.StatusBadRequest, "Killed")))
	if _, err := Write(t.Context(), table, url, opts); err == nil {
		t.Fatal("the part wasn't killed")
	}
	server.SetFault(nil)
	for opts.Part = range opts.Parts {
		_, local := Write(t.Context(), table, dir, opts)
		_, remote := Write(t.Context(), table, url, opts)
		if local != nil || remote != nil {
			t.Fatalf("local Write: %v; remote Write: %v", local, remote)
		}
	}
	for _, r := range server.Requests(".arrow") {
		if r.Method == http.MethodPut && strings.Contains(r.Path, "part-00000-000000-") {
			t.Errorf("%s was uploaded again", r.Path)
		}
	}
	checkBucketMatchesDir(t, bucket, dir)
}

func TestUploadWarnsAboutRetryDelay(t *testing.T) {
	_, server, url := startFakeS3(t)
	server.SetFault(testserver.First(1, func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter {
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		return nil
	}))
	var warning string
	_, err := Write(t.Context(), newMixedTypeTable(t), url, Options{Warn: func(message string) { warning = message }})
	if err != nil || !strings.Contains(warning, "waiting 1s") {
		t.Errorf("the warning is %q, and the error %v", warning, err)
	}
}

// Names that don't fit in a schema reach the output from every part, in a directory and in a bucket.
func TestConversionKeepsLargeCategories(t *testing.T) {
	names := []string{"a", strings.Repeat("b", 4<<20)}
	file := filepath.Join(t.TempDir(), "rows.csv")
	if err := os.WriteFile(file, []byte("user,y\n"+strings.Repeat("a,1\n", 4)), 0o666); err != nil {
		t.Fatal(err)
	}
	bucket, _, url := startFakeS3(t)
	table, err := shards.Open(file, shards.Options{Categories: map[string][]string{"user": names}})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	for _, out := range []string{filepath.Join(t.TempDir(), "out"), url} {
		for part := range 2 {
			if _, err := Write(t.Context(), table, out, Options{Rows: 2, Parts: 2, Part: part}); err != nil {
				t.Fatal(err)
			}
		}
		copied, err := shards.Open(out, shards.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(copied.Columns()[0].Classes, names) {
			t.Errorf("%s has other class names", out)
		}
		copied.Close()
	}
	if keys := bucket.Keys(); slices.ContainsFunc(keys, func(key string) bool { return strings.Contains(key, ".upload/") }) {
		t.Errorf("the bucket still has temporary objects: %q", keys)
	}
}
