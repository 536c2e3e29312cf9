package shards

import (
	"iter"
	"path"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/internal/discover"
)

// Files yields the name, without its folder, and the size of each data file, in the order of the
// rows. They are the same on every machine, with or without an index.
func (t *Table) Files() iter.Seq2[string, int64] { return t.files }

func filesOf(found *discover.Found) iter.Seq2[string, int64] {
	if x := found.Index; x != nil {
		names, sizes := x.Files.Names[:x.Listed()], x.Files.Sizes
		return func(yield func(string, int64) bool) {
			for i, name := range names {
				if !yield(path.Base(name), sizes[i]) {
					return
				}
			}
		}
	}
	files := found.Files
	return func(yield func(string, int64) bool) {
		for _, f := range files {
			if !yield(path.Base(filepath.ToSlash(f.Below())), f.Size) {
				return
			}
		}
	}
}
