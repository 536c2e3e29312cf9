package testserver

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"hash/crc64"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Bucket is an in-memory S3 bucket that serves objects under /Name/ to S3 and plain HTTP clients. It supports
// reading, listing, writing and deleting, including conditional requests and multipart uploads. It does not verify
// signatures.
type Bucket struct {
	Name     string
	PageSize int // maximum entries per listing page; 0 means 1000

	mu          sync.Mutex
	objects     map[string]object
	uploads     map[string]map[int]object // parts of unfinished multipart uploads, by upload ID and part number
	uploadCount int                       // number of multipart uploads started
	readOnly    bool
	capacity    int // maximum total size in bytes; 0 means no limit
}

type object struct {
	content, md5, crc64 []byte
}

func (o object) etag() string { return fmt.Sprintf(`"%x"`, o.md5) }

var crc64NVMETable = sync.OnceValue(func() *crc64.Table { return crc64.MakeTable(0x9a6c9329ac4bc9b5) })

func newObject(content []byte) object {
	m, c := md5.Sum(content), crc64.New(crc64NVMETable())
	c.Write(content)
	return object{content, m[:], c.Sum(nil)}
}

// Put stores a copy of content.
func (b *Bucket) Put(key string, content []byte) {
	o := newObject(bytes.Clone(content))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.set(key, o)
}

func (b *Bucket) set(key string, o object) {
	if b.objects == nil {
		b.objects = map[string]object{}
	}
	b.objects[key] = o
}

// Get returns a copy of an object's content.
func (b *Bucket) Get(key string) (content []byte, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o, ok := b.objects[key]
	return bytes.Clone(o.content), ok
}

// Keys returns the keys of all objects, in order.
func (b *Bucket) Keys() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.objects))
}

// Delete removes an object.
func (b *Bucket) Delete(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.objects, key)
}

// ServeHTTP implements http.Handler.
func (b *Bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	b.mu.Lock()
	o, ok := b.objects[key]
	b.mu.Unlock()
	switch {
	case name != b.Name:
		writeError(w, http.StatusNotFound, "NoSuchBucket")
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		b.serveWrite(w, r, key)
	case r.URL.Query().Has("list-type"):
		xml.NewEncoder(w).Encode(b.list(r.FormValue("prefix"), r.FormValue("delimiter"), r.FormValue("continuation-token")))
	case !ok:
		writeError(w, http.StatusNotFound, "NoSuchKey")
	default:
		w.Header().Set("ETag", cmp.Or(w.Header().Get("ETag"), o.etag()))
		w.Header().Set("Content-Length", fmt.Sprint(len(o.content))) // ServeContent omits it if there is a Content-Encoding
		if r.Header.Get("X-Amz-Checksum-Mode") == "" {
			w.Header().Set("Content-MD5", base64.StdEncoding.EncodeToString(o.md5))
		} else if r.Header.Get("Range") == "" {
			w.Header().Set("X-Amz-Checksum-Crc64nvme", base64.StdEncoding.EncodeToString(o.crc64))
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(o.content))
	}
}

type listing struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	IsTruncated           bool
	NextContinuationToken string `xml:",omitempty"`
	Contents              []entry
	CommonPrefixes        []struct{ Prefix string }
}

type entry struct {
	Key, ETag string
	Size      int
}

// list returns one page of an S3 object listing, starting after the key or common prefix startAfter.
func (b *Bucket) list(prefix, delimiter, startAfter string) (page listing) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		rest, ok := strings.CutPrefix(key, prefix)
		dir, _, isNested := strings.Cut(rest, delimiter)
		isNested = isNested && delimiter != ""
		if isNested {
			key = prefix + dir + delimiter
		}
		if !ok || key <= startAfter {
			continue
		}
		if len(page.Contents)+len(page.CommonPrefixes) == cmp.Or(b.PageSize, 1000) {
			page.IsTruncated, page.NextContinuationToken = true, startAfter
			break
		}
		startAfter = key
		if isNested {
			page.CommonPrefixes = append(page.CommonPrefixes, struct{ Prefix string }{key})
		} else {
			page.Contents = append(page.Contents, entry{key, b.objects[key].etag(), len(b.objects[key].content)})
		}
	}
	return page
}

// S3Env returns the environment that sends all requests of the AWS SDK to endpoint, with test
// credentials. It hides the user's configuration and the instance metadata service.
func S3Env(endpoint string) []string {
	return []string{
		"AWS_ENDPOINT_URL=" + endpoint, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_DEFAULTS_MODE=legacy",
		"AWS_PROFILE=", "AWS_REGION=", "AWS_ENDPOINT_URL_S3=", "AWS_SESSION_TOKEN=",
		"AWS_RESPONSE_CHECKSUM_VALIDATION=",
	}
}

// UseS3 sets the environment variables from S3Env until the test ends.
func UseS3(t T, endpoint string) {
	for _, variable := range S3Env(endpoint) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
}

// A process's S3 client keeps using its first endpoint, so all buckets from StartS3 share one server.
var (
	buckets     http.ServeMux
	bucketCount atomic.Int64
	endpoint    = sync.OnceValue(func() string {
		buckets.Handle("/", new(Bucket)) // responds with NoSuchBucket
		return httptest.NewServer(&buckets).URL
	})
)

// StartS3 gives b a new name, and serves it at s3://Name and at the server's URL + "/" + Name.
// It sets the environment, so the test can't be parallel.
func StartS3(t T, b *Bucket) *Server {
	b.Name = newBucketName()
	s := Start(t, b)
	routeS3(t, b.Name, s.ServeHTTP)
	return s
}

func newBucketName() string { return fmt.Sprint("bucket", bucketCount.Add(1)) }

// routeS3 registers serve as the handler for the named bucket on the shared test server, and points the AWS SDK at
// that server.
func routeS3(t T, bucket string, serve http.HandlerFunc) {
	buckets.HandleFunc("/"+bucket, serve)
	buckets.HandleFunc("/"+bucket+"/", serve)
	UseS3(t, endpoint())
}
