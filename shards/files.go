package shards

import (
	"iter"
	"path"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/discover"
)

// Files yields the name and the size of each data file, in the order of the rows. Names begin below
// the directory or prefix of the data set.
// They are the same on every machine, with or without an index.
func (t *Table) Files() iter.Seq2[string, int64] { return t.files }

func filesOf(found *discover.Found) iter.Seq2[string, int64] {
	if x := found.Index; x != nil {
		names, sizes, depths := x.Files.Names[:x.Listed()], x.Files.Sizes, x.Files.Depths
		return func(yield func(string, int64) bool) {
			for i, name := range names {
				elements := strings.Split(name, "/")
				below := elements[max(0, len(elements)-max(1, depths[i])):]
				if !yield(path.Join(below...), sizes[i]) {
					return
				}
			}
		}
	}
	files := found.Files
	return func(yield func(string, int64) bool) {
		for _, f := range files {
			if !yield(filepath.ToSlash(f.Below()), f.Size) {
				return
			}
		}
	}
}
