package source

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// A stored listing stands in for a server that is down, but not for one that refuses.
func TestStoredListing(t *testing.T) {
	for _, path := range []string{"s3://bkt/", "http://store.test/bkt/x?sig=1"} {
		synctest.Test(t, func(t *testing.T) {
			s := newStore(t)
			s.Put("x", content("x", 10))
			ctx, said := warned(t)
			want, err := List(ctx, path)
			if err != nil {
				t.Fatal(err)
			}
			for _, down := range []testserver.Fault{testserver.Status(503, ""), testserver.Hang()} {
				s.SetFault(down)
				said.Reset()
				start := time.Now()
				got, err := List(ctx, strings.Replace(path, "sig=1", "sig=2", 1))
				if err != nil || got[0].Root != want[0].Root || !strings.Contains(said.String(), "cached listing") || time.Since(start) > deadline {
					t.Fatalf("%s: %v, %v, %q after %v", path, got, err, said, time.Since(start))
				}
				s.SetFault(nil)
				read(t, got[0], content("x", 10))
			}
			for _, status := range []int{403, 404} {
				s.SetFault(testserver.Status(status, ""))
				if _, err := List(ctx, path); err == nil {
					t.Errorf("%s: no error for %d", path, status)
				}
			}
			stored, _ := filepath.Glob(storedAt(ctx, "*"))
			if err := os.WriteFile(stored[0], []byte(strings.Replace(textOf(stored[0]), `:10,`, `:11,`, 1)), 0o600); err != nil {
				t.Fatal(err)
			}
			s.SetFault(testserver.Status(500, ""))
			if _, err := List(ctx, path); err == nil {
				t.Errorf("%s: a damaged listing is used", path)
			}
		})
	}
}
