package discovery_test

import (
	"bytes"
	"compress/gzip"
	"crypto/md5"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// encodingMode specifies how a mock bucket compresses its objects in storage and in HTTP responses.
type encodingMode string

const (
	asStored     encodingMode = "plain"
	gzipped      encodingMode = "gzipped"      // stores gzipped objects, and sends them with Content-Encoding: gzip
	transcoded   encodingMode = "transcoded"   // decompresses gzipped objects unless the client accepts gzip
	rangeless    encodingMode = "rangeless"    // like transcoded, but always ignores the Range header
	decompressed encodingMode = "decompressed" // decompresses gzipped objects for every client
	compressing  encodingMode = "compressing"  // compresses plain objects if the client accepts gzip
)

// bucketURLs contains the s3:// URL and the HTTP URL of a mock bucket.
type bucketURLs struct{ url, web string }

// gzipWriters pools gzip writers, because each new writer allocates about 1 MB.
var gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

func gzipCompress(content []byte) []byte {
	var packed bytes.Buffer
	z := gzipWriters.Get().(*gzip.Writer)
	defer gzipWriters.Put(z)
	z.Reset(&packed)
	z.Write(content)
	z.Close()
	return packed.Bytes()
}

// startMockBucket starts a mock S3 server that serves the files in dir with the content encoding e.
func startMockBucket(t *testing.T, dir string, e encodingMode) bucketURLs {
	objects := new(testserver.Bucket)
	server := testserver.StartS3(t, objects)
	packed := e != asStored && e != compressing
	plain, tags := map[string][]byte{}, map[string]string{} // keyed by URL path
	for _, key := range listFilesRecursively(t, dir) {
		content, err := os.ReadFile(filepath.Join(dir, key))
		if err != nil {
			t.Fatal(err)
		}
		path := "/" + objects.Name + "/" + key
		plain[path] = content
		if packed {
			content = gzipCompress(content)
		}
		objects.Put(key, content)
		tags[path] = fmt.Sprintf(`W/"%x"`, md5.Sum(content))
	}
	server.SetFault(func(_ int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
		content, ok := plain[r.URL.Path]
		accepts := strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
		switch {
		case !ok:
			return w
		case e == compressing && accepts:
			w.Header().Set("Content-Encoding", "gzip")
			content = gzipCompress(content)
			fallthrough
		case e == decompressed, !accepts && (e == transcoded || e == rangeless):
			w.Header().Set("ETag", tags[r.URL.Path])
			http.NewResponseController(w).Flush() // so that the response has no Content-Length
			w.Write(content)
			return nil
		case e == rangeless:
			r.Header.Del("Range")
		}
		if packed {
			w.Header().Set("Content-Encoding", "gzip")
		}
		return w
	})
	return bucketURLs{"s3://" + objects.Name + "/", server.URL + "/" + objects.Name + "/"}
}

func TestContentEncodingDoesNotAffectRows(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	const testdata = "../../storage/format/testdata/"
	var large strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&large, "{\"hash\":\"%x\"}\n", md5.Sum(fmt.Append(nil, i)))
	}
	dirs := map[string]string{
		"large":    storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl": large.String(), "c.jsonl.zst": string(storagetest.ZstdCompress(t, []byte(`{"hash":"z"}`)))}),
		"parquet":  storagetest.WriteFiles(t, t.TempDir(), storagetest.NumberedFiles(t, ".parquet", 2)),
		"captions": storagetest.WriteMediaFiles(t, map[string]string{"1.wav": "", "1.txt": "one", "2.wav": "", "2.txt": "two"}),
		"tokens":   storagetest.WriteFiles(t, t.TempDir(), map[string]string{"train.bin": strings.Repeat("\x01\x10\x02\x20", 1024)}),
	}
	formats := []string{"csv", "jsonl", "npy", "idx", "images", "described/jsonl", "webdataset", "tfrecord", "mds/plain"}
	for _, name := range long.Pick(t, formats, formats[:1]) {
		dirs[name] = testdata + name
	}
	opts := storage.Options{Nulls: true}
	encodings := []encodingMode{gzipped, transcoded, rangeless, decompressed, compressing}
	encodings = long.Pick(t, encodings, encodings[1:2])
	for name, dir := range dirs {
		names := listFilesRecursively(t, dir)
		named := strings.Join(names, ",")
		if len(names) > 1 {
			named = "{" + named + "}"
		}
		ofDir, ofNamed := storagetest.MustSummarizeDataset(t, dir, opts), storagetest.MustSummarizeDataset(t, dir+"/"+named, opts)
		for _, e := range encodings {
			if (e == rangeless || e == compressing) && name != "large" && name != "parquet" {
				continue
			}
			t.Run(name+"/"+string(e), func(t *testing.T) {
				b := startMockBucket(t, dir, e)
				index := storagetest.WriteIndex(t, b.url, filepath.Join(t.TempDir(), "remote.index"), opts)
				storagetest.CheckSummary(t, ofDir, opts, b.url, index)
				storagetest.CheckSummary(t, ofNamed, opts, b.url+named, b.web+named)
			})
		}
	}
}

// A .gz file that is also stored with Content-Encoding: gzip is read correctly, whether or not the server
// decompresses it.
func TestGzipFileWithGzipContentEncoding(t *testing.T) {
	text := strings.Repeat("{\"x\":1}\n", 100)
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl.gz": text, "b.jsonl.gz": text})
	for _, e := range storagetest.SubsampleUnlessLong(t, []encodingMode{gzipped, transcoded, decompressed}) {
		b := startMockBucket(t, dir, e)
		for _, path := range []string{b.url, b.url + "{a,b}.jsonl.gz", b.web + "{a,b}.jsonl.gz"} {
			storagetest.CheckWarning(t, path, storage.Options{}, 200, "")
		}
	}
}

func TestReadShardsWithGzipContentEncoding(t *testing.T) {
	dir := storagetest.NewRaggedTable(20).Write(t, 7, 3)
	want := storagetest.MustSummarizeDataset(t, startMockBucket(t, dir, asStored).url, storage.Options{})
	for _, e := range []encodingMode{gzipped, transcoded, decompressed} {
		b := startMockBucket(t, dir, e)
		storagetest.CheckSummary(t, want, storage.Options{}, b.url, b.web+"index.json")
	}
}

// Without a Content-Length header, a truncated download can be detected only when a second download is longer.
// Reading must then fail with an error that mentions truncation.
func TestTruncationIsDetectedWithoutContentLength(t *testing.T) {
	var gets atomic.Int32
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rows := 0
		if r.Method == http.MethodGet {
			rows = min(int(gets.Add(1)), 2)
		}
		http.NewResponseController(w).Flush()
		fmt.Fprint(w, strings.Repeat("{\"x\":1}\n", rows))
	}))
	_, _, err := storagetest.ReadAllWithWarnings(t, server.URL+"/a.jsonl", storage.Options{})
	if err == nil || !strings.Contains(err.Error(), "truncated") {
		t.Errorf("got error %v, want one that contains %q", err, "truncated")
	}
}

// A file without a Content-Length is replaced by a file of the same size between two downloads. Reading fails because
// the ETag has changed.
func TestReplacedFileIsDetectedWithoutContentLength(t *testing.T) {
	var gets atomic.Int32
	server := testserver.Start(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			gets.Add(1)
		}
		version := min(max(gets.Load(), 1), 2)
		w.Header().Set("ETag", fmt.Sprintf(`"%d"`, version))
		http.NewResponseController(w).Flush()
		fmt.Fprintf(w, "{\"x\":%d}\n", version)
	}))
	_, _, err := storagetest.ReadAllWithWarnings(t, server.URL+"/a.jsonl", storage.Options{})
	if err == nil || !strings.Contains(err.Error(), "changed") {
		t.Errorf("got error %v, want one that contains %q", err, "changed")
	}
}

// listFilesRecursively returns the paths of all files under dir, relative to dir.
func listFilesRecursively(t *testing.T, dir string) (names []string) {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}
