//go:build !nocloud

package s3_test

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// startS3 starts VersityGW, a real S3 server, with an empty bucket. It returns the bucket's URL and the local
// directory that backs it.
func startS3(t *testing.T) (root, dir string) {
	bucket, dir := testserver.StartVersityGWIn(t, t.TempDir())
	sourcetest.Connect(t, os.Getenv("AWS_ENDPOINT_URL"), nil)
	remote.Network.UploadPartSize = 5 << 20 // the server's minimum part size
	return bucket + "/", dir
}

func TestVersityGWConformance(t *testing.T) {
	root, dir := startS3(t)
	sourcetest.TestBackend(t, root, true, sourcetest.Putter(t, root))
	sourcetest.TestWrites(t, root)
	_, want := sourcetest.SharedBucket(sourcetest.LargeSize)
	sourcetest.Putter(t, root)("large", want)
	sourcetest.CheckReads(t, sourcetest.List(t, root+"large"), want)

	// A file written directly to the backing directory has no ETag.
	if err := os.WriteFile(filepath.Join(dir, "own[1]"), want, 0o666); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{root + "own[1]", root + "own*"} {
		sourcetest.CheckReads(t, sourcetest.List(t, path), want)
	}
	if err := source.Replace(t.Context(), sourcetest.List(t, root+"own*"), sourcetest.SectionOf([]byte("new"))); err != nil {
		t.Error(err)
	}
}

func TestVersityGWConformanceWithFaults(t *testing.T) {
	root, _ := startS3(t)
	proxy := testserver.Proxy(t, os.Getenv("AWS_ENDPOINT_URL"))
	proxy.SetFault(sourcetest.FailEveryThird(func(r *http.Request) bool { return r.URL.Query().Has("list-type") }))
	t.Setenv("AWS_ENDPOINT_URL", proxy.URL)
	sourcetest.TestBackend(t, root, true, sourcetest.Putter(t, root))
	sourcetest.TestWrites(t, root)
}
