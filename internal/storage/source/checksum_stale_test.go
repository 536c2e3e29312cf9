//go:build !nocloud

package source_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// If the server reports a wrong checksum for an intact file, the read fails with an error that suggests
// SHARDFEED_IGNORE_CHECKSUMS, and succeeds once that variable is set. Malformed and composite checksums are ignored.
func TestStaleChecksumIsReported(t *testing.T) {
	zeros := func(n int) string { return base64.StdEncoding.EncodeToString(make([]byte, n)) }
	for name, c := range map[string]struct {
		url       string
		header    http.Header
		property  string // checksum named in the error; "" if it is ignored
		downloads int64
	}{
		"Azure":             {"az://bkt/x", http.Header{"Content-Md5": {zeros(16)}}, "Content-MD5", 2},
		"a web server":      {"http://store.test/x", http.Header{"Content-Md5": {zeros(16)}}, "Content-MD5", 2},
		"S3 with MD5":       {"s3://bkt/x", http.Header{"Content-Md5": {zeros(16)}}, "Content-MD5", 2},
		"S3":                {"s3://bkt/x", http.Header{"X-Amz-Checksum-Crc32": {zeros(4)}}, "X-Amz-Checksum-Crc32", 3},
		"Google":            {"gs://bkt/x", http.Header{"X-Goog-Hash": {"crc32c=" + zeros(4)}}, "Crc32c", 3},
		"hexadecimal":       {"http://store.test/x", http.Header{"Content-Md5": {strings.Repeat("0", 32)}}, "", 1},
		"a sum of the sums": {"s3://bkt/x", http.Header{"X-Amz-Checksum-Crc32": {zeros(4)}, "X-Amz-Checksum-Type": {"COMPOSITE"}}, "", 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const want = "content"
				var downloads atomic.Int64
				sourcetest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					downloads.Add(1)
					for name, values := range c.header {
						w.Header()[name] = values
					}
					fmt.Fprint(w, want)
				}))
				testserver.UseAzure(t, "http://store.test")
				t.Setenv("STORAGE_EMULATOR_HOST", "store.test")
				f := source.File{Name: c.url, Size: int64(len(want))}
				if web.IsURL(c.url) {
					f.SetAddress(c.url)
				}
				_, err := sourcetest.ReadSequential(t.Context(), f)
				if downloads.Load() != c.downloads || (err == nil) != (c.property == "") {
					t.Errorf("got %d downloads and error %v; want %d downloads, failure: %t", downloads.Load(), err, c.downloads, c.property != "")
				}
				if c.property != "" {
					sourcetest.WantError(t, err, c.url, "the stored checksum "+c.property, "SHARDFEED_IGNORE_CHECKSUMS="+c.property)
				}
				t.Setenv("SHARDFEED_IGNORE_CHECKSUMS", "other, "+strings.ToLower(c.property))
				sourcetest.CheckReads(t, f, []byte(want))
			})
		})
	}
}

// If every download is corrupted differently, the cause is the network rather than a stale checksum, so the read is
// retried until it succeeds.
func TestVaryingCorruptionIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, want := sourcetest.NewStore(t), sourcetest.Content("x", 100)
		s.Put("x", want)
		f := sourcetest.List(t, "http://store.test/bkt/x")
		s.SetFault(testserver.First(5, func(i int, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
			return testserver.Damage(i)(i, w, r)
		}))
		sourcetest.CheckReads(t, f, want)
	})
}
