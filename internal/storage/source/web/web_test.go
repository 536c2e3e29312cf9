package web_test

import (
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

func TestWebBackendConformance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sourcetest.TestBackend(t, "http://store.test/bkt/", false, sourcetest.NewStore(t).Put)
	})
}

// The HTTP backend must pass the conformance suite against a server that ignores Range headers, such as Python's
// http.server.
func TestWebServerWithoutRangeSupport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.SetFault(testserver.NoRanges())
		sourcetest.TestBackend(t, "http://store.test/bkt/", false, s.Put)
	})
}

// A presigned GET URL must be readable although the server rejects HEAD requests. Errors must not reveal the URL's
// signature or password.
func TestWebPresignedURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket, want := sourcetest.SharedBucket(sourcetest.LargeSize)
		s, _ := sourcetest.Serve(t, bucket)
		s.SetFault(sourcetest.RejectUnless(403, "", func(r *http.Request) bool {
			return r.Method != http.MethodHead && r.URL.RawQuery == "signature=secret"
		}))
		sourcetest.CheckReads(t, sourcetest.List(t, "http://store.test/bkt/x?signature=secret"), want)
		_, err := source.List(t.Context(), "http://me:secret@store.test/bkt/x?signature=secrets")
		if !errors.Is(err, fs.ErrPermission) || !strings.HasPrefix(err.Error(), "http://store.test/bkt/x: ") || strings.Contains(err.Error(), "secret") {
			t.Errorf("got error %v, want fs.ErrPermission with the URL and without secrets", err)
		}
	})
}
