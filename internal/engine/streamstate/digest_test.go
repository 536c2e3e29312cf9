package streamstate

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// TestListingIdentifiesRemovedFiles removes random files from a dataset. If only a few are removed, the saved listing
// must identify them in most trials. It must never report the wrong files.
func TestListingIdentifiesRemovedFiles(t *testing.T) {
	var all []storage.StreamFile
	for i := range 300 {
		all = append(all, storage.StreamFile{Name: fmt.Sprintf("part-%05d.jsonl", i), Bytes: 1 << 20})
	}
	for _, c := range []struct{ sources, removed, atLeast int }{{1, 2, 99}, {1, 15, 85}, {1, 100, 0}, {8, 2, 90}, {100, 1, 100}} {
		saved, named := newFileListDigest(all, cellsPerDigest(c.sources)), 0
		for seed := range uint64(100) {
			gone := rand.New(rand.NewPCG(seed, 0)).Perm(len(all))[:c.removed]
			var left []storage.StreamFile
			for i, f := range all {
				if !slices.Contains(gone, i) {
					left = append(left, f)
				}
			}
			if d := saved.compare(left); len(d.unsupported) == 0 {
				named++
				if !slices.Equal(d.restoreRemoved(left), all) {
					t.Fatalf("%+v, seed %d: withRemoved = %v, want %v", c, seed, d.restoreRemoved(left), all)
				}
			}
		}
		if named < c.atLeast {
			t.Errorf("%+v: compare identified the removed files in %d of 100 cases, want at least %d", c, named, c.atLeast)
		}
	}
}
