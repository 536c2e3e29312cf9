package source

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// startS3 starts a real server of S3 with a bucket at root, which is the directory dir.
func startS3(t *testing.T) (root, dir string) {
	bucket, dir := testserver.StartVersityGWIn(t, t.TempDir())
	connect(t, os.Getenv("AWS_ENDPOINT_URL"), nil)
	network.uploadPart = 5 << 20 // the least that it takes
	return bucket + "/", dir
}

func TestVersityGW(t *testing.T) {
	root, dir := startS3(t)
	testBackend(t, root, true, putter(t, root))
	testWrites(t, root)
	_, want := bucketOf(large)
	putter(t, root)("large", want)
	read(t, list(t, root+"large"), want)

	// A file that the server hasn't written has no ETag.
	if err := os.WriteFile(filepath.Join(dir, "own[1]"), want, 0o666); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{root + "own[1]", root + "own*"} {
		read(t, list(t, path), want)
	}
	if err := Replace(t.Context(), list(t, root+"own*"), sectionOf([]byte("new"))); err != nil {
		t.Error(err)
	}
}

func TestVersityGWWithFaults(t *testing.T) {
	root, _ := startS3(t)
	proxy := testserver.Proxy(t, os.Getenv("AWS_ENDPOINT_URL"))
	proxy.SetFault(everyThird(func(r *http.Request) bool { return r.URL.Query().Has("list-type") }))
	t.Setenv("AWS_ENDPOINT_URL", proxy.URL)
	testBackend(t, root, true, putter(t, root))
	testWrites(t, root)
}
