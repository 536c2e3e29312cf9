package shards_test

import (
	"bytes"
	"compress/gzip"
	"crypto/md5"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/shards"
)

// encoding says how a bucket stores and sends its objects.
type encoding string

const (
	asStored     encoding = "plain"
	gzipped      encoding = "gzipped"      // sends the stored bytes with Content-Encoding: gzip
	transcoded   encoding = "transcoded"   // decompresses them unless the client accepts gzip
	rangeless    encoding = "rangeless"    // does that, and always ignores Range
	decompressed encoding = "decompressed" // decompresses them for every client
	compressing  encoding = "compressing"  // compresses plain objects if the client accepts gzip
)

// bucket serves the files of a directory by S3 and HTTP. The test's S3 client uses it.
type bucket struct {
	url, web string
	encoding encoding
	names    []string
	stored   map[string][]byte
	plain    map[string][]byte
}

// The S3 client of a process keeps its first endpoint, so all tests share a server.
var (
	buckets      = http.NewServeMux()
	bucketServer *httptest.Server
	bucketCount  int
)

func gzipOf(content []byte) []byte {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write(content)
	z.Close()
	return packed.Bytes()
}

func newBucket(t *testing.T, dir string, e encoding) *bucket {
	if bucketServer == nil {
		bucketServer = httptest.NewServer(buckets)
	}
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": bucketServer.URL, "AWS_ENDPOINT_URL_S3": "", "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_EC2_METADATA_DISABLED": "true", "AWS_PROFILE": "",
	} {
		t.Setenv(name, value)
	}
	bucketCount++
	name := fmt.Sprint("bucket", bucketCount)
	b := &bucket{url: "s3://" + name + "/", web: bucketServer.URL + "/" + name + "/", encoding: e, names: filesBelow(t, dir)}
	b.stored = map[string][]byte{}
	b.plain = map[string][]byte{}
	for _, key := range b.names {
		content, err := os.ReadFile(filepath.Join(dir, key))
		if err != nil {
			t.Fatal(err)
		}
		b.plain[key] = content
		b.stored[key] = content
		if e != asStored && e != compressing {
			b.stored[key] = gzipOf(content)
		}
	}
	buckets.Handle("/"+name, http.HandlerFunc(b.list))
	buckets.Handle("/"+name+"/", http.StripPrefix("/"+name+"/", b))
	return b
}

func (b *bucket) tag(key string) string { return fmt.Sprintf(`"%x"`, md5.Sum(b.stored[key])) }

func (b *bucket) list(w http.ResponseWriter, r *http.Request) {
	type object struct {
		Key, ETag string
		Size      int
	}
	var page struct {
		XMLName  xml.Name `xml:"ListBucketResult"`
		Contents []object
	}
	for _, key := range b.names {
		if strings.HasPrefix(key, r.FormValue("prefix")) {
			page.Contents = append(page.Contents, object{key, b.tag(key), len(b.stored[key])})
		}
	}
	xml.NewEncoder(w).Encode(page)
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := r.URL.Path
	stored, ok := b.stored[key]
	if r.URL.Query().Has("list-type") {
		b.list(w, r)
		return
	}
	if !ok {
		http.NotFound(w, r)
		return
	}
	withoutLength := func(content []byte) {
		w.Header().Set("ETag", "W/"+b.tag(key))
		http.NewResponseController(w).Flush()
		w.Write(content)
	}
	accepts := strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
	switch e := b.encoding; {
	case e == compressing && accepts:
		w.Header().Set("Content-Encoding", "gzip")
		withoutLength(gzipOf(stored))
		return
	case e == decompressed, !accepts && (e == transcoded || e == rangeless):
		withoutLength(b.plain[key])
		return
	case e == rangeless:
		r.Header.Del("Range")
	}
	if b.encoding != asStored && b.encoding != compressing {
		w.Header().Set("Content-Encoding", "gzip")
	}
	w.Header().Set("ETag", b.tag(key))
	w.Header().Set("Content-Length", fmt.Sprint(len(stored))) // ServeContent leaves it out beside Content-Encoding
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(stored))
}

func TestContentEncoding(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	const testdata = "internal/format/testdata/"
	var large strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&large, "{\"hash\":\"%x\"}\n", md5.Sum(fmt.Append(nil, i)))
	}
	dirs := map[string]string{
		"large":    putFiles(t, t.TempDir(), map[string]string{"a.jsonl": large.String(), "c.jsonl.zst": string(zstdOf(t, []byte(`{"hash":"z"}`)))}),
		"parquet":  putFiles(t, t.TempDir(), numberedFiles(t, ".parquet", 2)),
		"captions": writeMedia(t, map[string]string{"1.wav": "", "1.txt": "one", "2.wav": "", "2.txt": "two"}),
		"tokens":   putFiles(t, t.TempDir(), map[string]string{"train.bin": strings.Repeat("\x01\x10\x02\x20", 1024)}),
	}
	for _, name := range []string{"csv", "jsonl", "npy", "idx", "images", "described/jsonl", "webdataset", "tfrecord", "mds/plain"} {
		dirs[name] = testdata + name
	}
	opts := shards.Options{Nulls: true}
	for name, dir := range dirs {
		for _, e := range []encoding{gzipped, transcoded, rangeless, decompressed, compressing} {
			if (e == rangeless || e == compressing) && name != "large" && name != "parquet" {
				continue
			}
			t.Run(name+"/"+string(e), func(t *testing.T) {
				b := newBucket(t, dir, e)
				named := strings.Join(b.names, ",")
				if len(b.names) > 1 {
					named = "{" + named + "}"
				}
				index := writeIndex(t, b.url, filepath.Join(t.TempDir(), "remote.index"), opts)
				sameContent(t, dir, opts, opts, b.url, index)
				sameContent(t, dir+"/"+named, opts, opts, b.url+named, b.web+named)
			})
		}
	}
}

// The name of a file often has its encoding, too.
func TestEncodingInName(t *testing.T) {
	text := strings.Repeat("{\"x\":1}\n", 100)
	dir := putFiles(t, t.TempDir(), map[string]string{"a.jsonl.gz": text, "b.jsonl.gz": text})
	for _, e := range []encoding{gzipped, transcoded, decompressed} {
		b := newBucket(t, dir, e)
		for _, path := range []string{b.url, b.url + "{a,b}.jsonl.gz", b.web + "{a,b}.jsonl.gz"} {
			checkWarning(t, path, shards.Options{}, 200, "")
		}
	}
}

func TestEncodedShards(t *testing.T) {
	dir := ragged(20).write(t, 7, 3)
	for _, e := range []encoding{gzipped, transcoded, decompressed} {
		b := newBucket(t, dir, e)
		sameContent(t, newBucket(t, dir, asStored).url, shards.Options{}, shards.Options{}, b.url, b.web+"index.json")
	}
}

// Without a length, only a second download shows that the first was cut short.
func TestUnsizedFileThatChanges(t *testing.T) {
	gets := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		if r.Method == http.MethodGet {
			gets++
			fmt.Fprint(w, strings.Repeat("{\"x\":1}\n", min(gets, 2)))
		}
	}))
	defer server.Close()
	_, _, err := readAndListen(t, server.URL+"/a.jsonl", shards.Options{})
	if err == nil || !strings.Contains(err.Error(), "cut short") {
		t.Error(err)
	}
}

// Other content of the same size has another ETag.
func TestUnsizedFileThatIsReplaced(t *testing.T) {
	gets := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			gets++
		}
		version := min(max(gets, 1), 2)
		w.Header().Set("ETag", fmt.Sprintf(`"%d"`, version))
		http.NewResponseController(w).Flush()
		fmt.Fprintf(w, "{\"x\":%d}\n", version)
	}))
	defer server.Close()
	_, _, err := readAndListen(t, server.URL+"/a.jsonl", shards.Options{})
	if err == nil || !strings.Contains(err.Error(), "changed") {
		t.Error(err)
	}
}
