package source_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
	"github.com/shardfeed/shardfeed/internal/storage/source/sourcetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// List falls back to the cached listing when the server is down, but not when the server returns 403 or 404, or when
// the cached listing is corrupt.
func TestCachedListingIsUsedDuringOutage(t *testing.T) {
	for _, path := range []string{"s3://bkt/", "http://store.test/bkt/x?sig=1"} {
		synctest.Test(t, func(t *testing.T) {
			s := sourcetest.NewStore(t)
			s.Put("x", sourcetest.Content("x", 10))
			ctx, said := sourcetest.CaptureWarnings(t)
			want, err := source.List(ctx, path)
			if err != nil {
				t.Fatal(err)
			}
			for _, down := range []testserver.Fault{testserver.Status(503, ""), testserver.Hang()} {
				s.SetFault(down)
				said.Reset()
				start := time.Now()
				got, err := source.List(ctx, strings.Replace(path, "sig=1", "sig=2", 1))
				if err != nil || got[0].Root != want[0].Root || !strings.Contains(said.String(), "cached listing") || time.Since(start) > remote.Deadline {
					t.Fatalf("List(%s) = %v, %v with warnings %q after %v, want the cached listing and a warning", path, got, err, said, time.Since(start))
				}
				s.SetFault(nil)
				sourcetest.CheckReads(t, got[0], sourcetest.Content("x", 10))
			}
			for _, status := range []int{403, 404} {
				s.SetFault(testserver.Status(status, ""))
				if _, err := source.List(ctx, path); err == nil {
					t.Errorf("%s: no error for %d", path, status)
				}
			}
			stored, _ := filepath.Glob(source.ListingsPath(ctx, "*"))
			if err := os.WriteFile(stored[0], []byte(strings.Replace(remote.ReadText(stored[0]), `:10,`, `:11,`, 1)), 0o600); err != nil {
				t.Fatal(err)
			}
			s.SetFault(testserver.Status(500, ""))
			if _, err := source.List(ctx, path); err == nil {
				t.Errorf("%s: a damaged listing is used", path)
			}
		})
	}
}
