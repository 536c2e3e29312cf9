package format

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A SecondCopy is a file whose path differs from another's only by a suffix such as " (1)" or " - Copy", and that has
// the same size.
type SecondCopy struct {
	Original, Copy *source.File
	// Renamed is the path of the element with the suffix: the copy itself, or a directory above it.
	Renamed  string
	saysCopy bool
}

// FindSecondCopies returns the suspected copies among files, one for each renamed file or directory, and the likeliest
// first. It considers only the part of each name after base, and reads nothing.
func FindSecondCopies(files []source.File, base string) (found []SecondCopy) {
	type identity struct {
		name string
		size int64
	}
	files = source.Sorted(files)
	firstCopy := map[identity]*source.File{} // by the original's name, in case the original itself is gone
	isReported := map[string]bool{}
	inDir := MemoizeByDir(func(dir string) []renaming { return findRenamings(dir, base) })
	for i := range files {
		f := &files[i]
		dir, _ := path.Split(f.Name)
		for _, r := range append(slices.Clip(inDir(f.Name)), findRenamings(f.Name, dir)...) {
			if f.Size == 0 || isReported[r.renamed] {
				continue
			}
			id := identity{r.original + f.Name[len(r.renamed):], f.Size}
			original := firstCopy[id]
			if k, ok := slices.BinarySearchFunc(files, source.File{Name: id.name}, source.CompareNames); ok && files[k].Size == f.Size {
				original = &files[k]
			}
			if original == nil {
				firstCopy[id] = f
				continue
			}
			found, isReported[r.renamed] = append(found, SecondCopy{original, f, r.renamed, r.saysCopy}), true
		}
	}
	// Two numbered files, as in a series of exports, are the weakest evidence.
	doubt := func(c SecondCopy) int {
		switch {
		case c.saysCopy:
			return 0
		case len(c.Original.Name) < len(c.Copy.Name)-1:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(found, func(a, b SecondCopy) int { return doubt(a) - doubt(b) })
	return found
}

// A renaming is a path whose last element has the name of a copy.
type renaming struct {
	renamed, original string
	saysCopy          bool
}

// findRenamings returns a renaming for each element of name after base that is named like a copy.
func findRenamings(name, base string) (found []renaming) {
	rest := strings.TrimPrefix(name, base)
	begin := len(name) - len(rest)
	for element := range strings.SplitSeq(rest, "/") {
		if original, saysCopy := copyname.Original(element); original != "" {
			found = append(found, renaming{name[:begin+len(element)], name[:begin] + original, saysCopy})
		}
		begin += len(element) + 1
	}
	return found
}

// Warning returns the warning for a confirmed copy. others is the number of further suspects.
func (c SecondCopy) Warning(others int) string {
	message := fmt.Sprintf("%s seems to be a copy of %s; both are read, so rows are duplicated", c.Copy.Name, c.Original.Name)
	if others > 0 {
		message += fmt.Sprintf(" (and %d more files or directories are named like copies)", others)
	}
	return message + fmt.Sprintf("; remove %s from the dataset", c.Renamed)
}
