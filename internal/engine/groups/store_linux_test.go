package groups

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/platform/portable"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// TestPlansShareOpenFileLimit opens 20 packing plans, as a mixture of 20 datasets would. Together they may keep at
// most maxOpen files open, plus one shared file that tracks cache usage. Portable mode has no such file, and locks
// one file for each cache entry instead.
func TestPlansShareOpenFileLimit(t *testing.T) {
	defer func(n int64) { maxOpen = n }(maxOpen)
	maxOpen = 10
	descriptors := func() int {
		all, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	cfg := Config{Size: 8, Shards: slices.Repeat([]int{1}, 8), Options: storage.Options{Cache: t.TempDir()}}
	cfg.Lengths = func(context.Context, int, int) ([]int, error) { return []int{5}, nil }
	cfg.Stored = func() (func(int) (map[int]int, error), error) { return nil, nil }
	before := descriptors()
	for source := range 20 {
		cfg.Version = fmt.Sprint(source)
		p, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		for group := range 8 {
			if got := p.CachedGroup(group); !slices.Equal(got, []Piece{{Document: group}}) {
				t.Fatalf("group %d of source %d is %v", group, source, got)
			}
		}
	}
	cacheFiles := 1
	if portable.Enabled() {
		cacheFiles = 20
	}
	if n := descriptors() - before; n > 10+cacheFiles {
		t.Errorf("20 plans have %d files open, want at most %d", n, 10+cacheFiles)
	}
}
