package format

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// A FilePair is a file and a suspected copy of it, which has the same size.
type FilePair struct{ Original, Copy *source.File }

// A SecondCopy is a file or directory whose name differs from another's only by a suffix such as " (1)" or " - Copy",
// and whose files have the same names and sizes.
type SecondCopy struct {
	renaming
	Pairs []FilePair
}

// FindSecondCopies returns the suspected copies among files, the likeliest first. It considers only the part of each
// name after base, and reads nothing.
func FindSecondCopies(files []source.File, base string) []*SecondCopy {
	type identity struct {
		name string
		size int64
	}
	type earlierCopy struct {
		file    *source.File
		renamed string
	}
	var (
		found    []*SecondCopy
		byNames  = map[renaming]*SecondCopy{}
		previous = map[identity]earlierCopy{} // by the original's name, since the original may be gone or different
		numFiles = map[string]int{}           // the nonempty files of each renamed path
	)
	add := func(r renaming, pair FilePair) {
		if byNames[r] == nil {
			byNames[r] = &SecondCopy{renaming: r}
			found = append(found, byNames[r])
		}
		byNames[r].Pairs = append(byNames[r].Pairs, pair)
	}
	files = source.Sorted(files)
	inDir := MemoizeByDir(func(dir string) []renaming { return findRenamings(dir, base) })
	for i := range files {
		f := &files[i]
		if f.Size == 0 {
			continue
		}
		dir, _ := path.Split(f.Name)
		for _, r := range append(slices.Clip(inDir(f.Name)), findRenamings(f.Name, dir)...) {
			numFiles[r.renamed]++
			id := identity{r.original + f.Name[len(r.renamed):], f.Size}
			if k, ok := slices.BinarySearchFunc(files, source.File{Name: id.name}, source.CompareNames); ok && files[k].Size == f.Size {
				add(r, FilePair{&files[k], f})
			}
			if earlier, ok := previous[id]; ok {
				add(renaming{r.renamed, earlier.renamed, numberedSibling}, FilePair{earlier.file, f})
			}
			previous[id] = earlierCopy{f, r.renamed}
		}
	}
	// Directories such as "Patient 1" and "Patient 2" may share a few files, but removing one would lose the others.
	found = slices.DeleteFunc(found, func(c *SecondCopy) bool { return len(c.Pairs) < numFiles[c.renamed] })
	slices.SortStableFunc(found, func(a, b *SecondCopy) int { return int(a.evidence - b.evidence) })
	return found
}

// evidence says why a name looks like a copy's name. Lower values are stronger evidence.
type evidence int

const (
	saysCopy        evidence = iota // "a - Copy" beside "a"
	numbered                        // "a (1)" beside "a"
	numberedSibling                 // "a (2)" beside "a (1)", as in a series of exports
)

// A renaming is a path whose last element has the name of a copy.
type renaming struct {
	renamed, original string
	evidence          evidence
}

// findRenamings returns a renaming for each element of name after base that is named like a copy.
func findRenamings(name, base string) (found []renaming) {
	rest := strings.TrimPrefix(name, base)
	begin := len(name) - len(rest)
	for element := range strings.SplitSeq(rest, "/") {
		if original, hasWord := copyname.Original(element); original != "" {
			r := renaming{name[:begin+len(element)], name[:begin] + original, numbered}
			if hasWord {
				r.evidence = saysCopy
			}
			found = append(found, r)
		}
		begin += len(element) + 1
	}
	return found
}

// Warning returns the warning for a confirmed copy. others lists the remaining suspects.
func (c *SecondCopy) Warning(others []*SecondCopy) string {
	message := fmt.Sprintf("%s seems to be a copy of %s; both are read, so rows are duplicated", c.Pairs[0].Copy.Name, c.Pairs[0].Original.Name)
	if i := slices.IndexFunc(others, func(other *SecondCopy) bool { return other.renamed != c.renamed }); i >= 0 {
		message += fmt.Sprintf(" (check the other names like it too, such as %s)", others[i].renamed)
	}
	return message + fmt.Sprintf("; remove %s from the dataset, or rename it if it is not a copy", c.renamed)
}
