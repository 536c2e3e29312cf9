//go:build !nocloud

package source_test

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// A server may send less than the requested range. The rest must be requested at once, and not as a retry.
func TestShortRangeResponses(t *testing.T) {
	for _, root := range []string{"s3://bkt/", "http://store.test/bkt/"} {
		synctest.Test(t, func(t *testing.T) {
			s, want := sourcetest.NewStore(t), sourcetest.Content("x", source.SmallRead+50_000)
			s.Put("x", want)
			f := sourcetest.List(t, root+"x")
			s.SetFault(testserver.Hook(func(_ http.ResponseWriter, r *http.Request) {
				var first, last int
				if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err == nil {
					r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", first, min(last, first+9_999)))
				}
			}))
			r, err := source.Open(t.Context(), f)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			start, got := time.Now(), make([]byte, len(want)-10)
			if _, err := r.ReadAt(got, 7); err != nil || !bytes.Equal(got, want[7:len(want)-3]) || time.Since(start) > 0 {
				t.Errorf("%s: the read took %v, or has wrong bytes: %v", root, time.Since(start), err)
			}
		})
	}
}

// An empty range is an error, because requesting the rest would never end.
func TestEmptyRangeResponseIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sourcetest.NewStore(t)
		s.Put("x", sourcetest.Content("x", 1000))
		f := sourcetest.List(t, "http://store.test/bkt/x")
		s.SetFault(testserver.First(1000, func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter {
			w.Header().Set("Content-Range", "bytes 0--1/1000")
			w.WriteHeader(http.StatusPartialContent)
			return nil
		}))
		_, err := sourcetest.ReadSequential(t.Context(), f)
		sourcetest.WantError(t, err, "the server sent Content-Range")
	})
}
