package discover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/shards/internal/discover/filelist"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Limits on the reads that confirm a copy. They don't depend on the size of the dataset.
const (
	maxComparedTrees = 4
	maxComparedFiles = 3 // per tree
)

// warnNestedCopy warns if a directory repeats other selected files, as in a download that contains both cells/healthy
// and cells/cells/healthy. The copies are still read, because saved iterator states count their rows.
//
// Names and sizes identify the candidates. Uncompressed images and clips often all have the same size, so the contents
// of a few files are compared too.
func (s *search) warnNestedCopy(ctx context.Context, f *format.Format, selected []source.File) (hasWarned bool) {
	trees := findRepeatedTrees(s.groupByDir(selected))
	if len(trees) == 0 { // most datasets need no further pass over their files
		return false
	}
	files := filesThatAddRows(f, selected)
	if len(files) < len(selected) {
		trees = findRepeatedTrees(s.groupByDir(files))
	}
	for _, tree := range trees[:min(len(trees), maxComparedTrees)] {
		if s.isCopy(ctx, tree.pairs) {
			s.warnAndRecord(ctx, s.describeCopy(tree, f, files))
			return true
		}
	}
	return false
}

// describeCopy returns the warning for a confirmed copy among files.
func (s *search) describeCopy(tree *repeatedTree, f *format.Format, files []source.File) string {
	dir, example := s.base+strings.TrimSuffix(tree.copy, "/"), tree.pairs[0]
	effect := "rows are duplicated"
	if f.Folder {
		effect += " and labels may be wrong"
	}
	numInCopy := len(format.FilterByName(files, func(name string) bool { return strings.HasPrefix(cleanPath(name), dir+"/") }))
	advice := "move that directory out of the dataset"
	switch {
	case numInCopy > len(tree.pairs):
		advice = "keep only one copy of each file, but note that the directory also contains files that are not copies"
	case s.isDir && 2*len(tree.pairs) == len(files):
		advice = fmt.Sprintf("open '%s' instead, or %s", dir, advice)
	}
	return fmt.Sprintf("directory %s seems to contain a copy of other files in the dataset (for example, %s matches %s); "+
		"both copies are read, so %s; %s", dir, example.Copy.Name, example.Original.Name, effect, advice)
}

// groupByDir groups files by their directory, which is relative to s.base and is empty or ends in a slash.
func (s *search) groupByDir(files []source.File) map[string][]source.File {
	return filelist.ByDir(files, func(f source.File) string {
		dir, _ := path.Split(s.relPath(f))
		return dir
	})
}

// treeRoots contains the relative paths of two directories that have files at the same paths below them.
type treeRoots struct{ original, copy string }

// repeatedTree describes a directory whose files have the same relative names and sizes as those of another.
type repeatedTree struct {
	treeRoots
	pairs []format.FilePair
}

// findRepeatedTrees returns the directories that may be copies, starting with the one that repeats the most files.
// dirs is the result of groupByDir.
func findRepeatedTrees(dirs map[string][]source.File) []*repeatedTree {
	trees := map[treeRoots]*repeatedTree{}
	compare := func(original, copy string) {
		pairs := matchFiles(dirs[original], dirs[copy])
		if pairs == nil {
			return
		}
		roots := findRoots(original, copy)
		if trees[roots] == nil {
			trees[roots] = &repeatedTree{treeRoots: roots}
		}
		trees[roots].pairs = append(trees[roots].pairs, pairs...)
	}
	type signature struct {
		dirName, firstFile string
		firstSize          int64
	}
	firstWith := map[signature]string{}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		outer := shortenedPaths(dir, dirs)
		for _, original := range outer {
			compare(original, dir)
		}
		// A copy may also be next to the original, as in Leaves/healthy and plants/healthy.
		if !haveDifferentSizes(dirs[dir]) {
			continue
		}
		first := &dirs[dir][0]
		key := signature{path.Base(dir), path.Base(first.Name), first.Size}
		if original, ok := firstWith[key]; !ok {
			firstWith[key] = dir
		} else if roots := findRoots(original, dir); areUnrelated(roots) {
			if name, _ := copyname.Original(path.Base(roots.original)); name == path.Base(roots.copy) { // "a - Copy/" sorts before "a/"
				original, dir = dir, original
			}
			compare(original, dir)
		}
	}
	return slices.SortedFunc(maps.Values(trees), func(a, b *repeatedTree) int {
		return cmp.Or(len(b.pairs)-len(a.pairs), strings.Compare(a.copy, b.copy), strings.Compare(a.original, b.original))
	})
}

// shortenedPaths returns the directories in dirs whose path is dir without some consecutive elements. For a/b/c/,
// these may be a/b/, a/c/, b/c/, a/, c/ and the empty path.
func shortenedPaths(dir string, dirs map[string][]source.File) (found []string) {
	for begin := 0; begin < len(dir); begin += strings.IndexByte(dir[begin:], '/') + 1 {
		for end := begin; end < len(dir); {
			end += strings.IndexByte(dir[end:], '/') + 1
			if dirs[dir[:begin]+dir[end:]] != nil && !slices.Contains(found, dir[:begin]+dir[end:]) {
				found = append(found, dir[:begin]+dir[end:])
			}
		}
	}
	return found
}

// findRoots removes the trailing elements that two directory paths share, but keeps their common parent.
func findRoots(original, copy string) treeRoots {
	parent := filelist.CommonDir([]string{original, copy})
	for original != parent && copy != parent {
		originalDir, originalName := path.Split(strings.TrimSuffix(original, "/"))
		copyDir, copyName := path.Split(strings.TrimSuffix(copy, "/"))
		if originalName != copyName {
			break
		}
		original, copy = originalDir, copyDir
	}
	return treeRoots{original, copy}
}

// areUnrelated reports whether neither directory contains the other, and they are not partitions or different splits.
func areUnrelated(r treeRoots) bool {
	parent := filelist.CommonDir([]string{r.original, r.copy})
	a, b := r.original[len(parent):], r.copy[len(parent):]
	if a == "" || b == "" {
		return false
	}
	return !strings.Contains(a+b, "=") && slices.Equal(splitsInName(a), splitsInName(b))
}

func haveDifferentSizes(files []source.File) bool {
	for i := range files {
		if files[i].Size != files[0].Size {
			return true
		}
	}
	return false
}

// matchFiles pairs the nonempty files of two directories that have the same name and size. It returns nil unless most
// files of the smaller directory have a match. Both arguments must be sorted by name.
func matchFiles(originals, copies []source.File) (pairs []format.FilePair) {
	smaller := min(len(originals), len(copies))
	for len(originals) > 0 && len(copies) > 0 {
		original, copy := &originals[0], &copies[0]
		order := strings.Compare(path.Base(original.Name), path.Base(copy.Name))
		if order == 0 && original.Size == copy.Size && copy.Size != 0 {
			pairs = append(pairs, format.FilePair{Original: original, Copy: copy})
		}
		if order <= 0 {
			originals = originals[1:]
		}
		if order >= 0 {
			copies = copies[1:]
		}
	}
	if 2*len(pairs) <= smaller {
		return nil
	}
	return pairs
}
