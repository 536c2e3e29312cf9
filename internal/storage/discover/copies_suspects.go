package discover

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/copyname"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// A filePair is a file and a suspected copy of it.
type filePair struct{ original, copy *source.File }

// A suspect is a file or directory that may be a copy of another, judging by names and sizes.
type suspect struct {
	treeRoots // empty for a file
	evidence  evidence
	pairs     []filePair
}

// treeRoots contains the relative paths of two directories that have files at the same paths below them.
type treeRoots struct{ original, copy string }

// evidence says why a path looks like a copy. Lower values are stronger evidence, and are compared first.
type evidence int

const (
	saysCopy     evidence = iota // "a - Copy" beside "a"
	sameName                     // a.csv beside a.csv.gz, or x/a/ beside a/
	extendedName                 // "a (1)" or "a-2" beside "a"
	sharedOrigin                 // "a (2)" beside "a (1)", as in a series of exports
)

// An origin is a name that another may have been derived from.
type origin struct {
	name     string
	evidence evidence
}

// originsOf returns the names of which name may be a copy. It is the name of a directory, or the stem of a file.
func originsOf(name string) (origins []origin) {
	if original, hasWord := copyname.Original(name); hasWord {
		return []origin{{original, saysCopy}}
	} else if original != "" {
		return []origin{{original, extendedName}}
	}
	for i := len(name) - 2; i > 0 && !strings.Contains(name, "="); i-- { // partitions may be equal
		if strings.IndexByte(" -_", name[i]) < 0 {
			continue
		}
		// A writer pads its numbers or starts at 0, and may join several of them.
		isShardNumber := name[i+1] == '0' || name[i] == '_' && isDigit(name[i-1]) && isDigit(name[i+1])
		if !isShardNumber {
			origins = append(origins, origin{name[:i], extendedName})
		}
	}
	return origins
}

// mayBeEqual reports whether the sizes of two files allow them to have the same decompressed contents.
func mayBeEqual(a, b *source.File) bool {
	compression := func(name string) string {
		if isCompressed(name) {
			return path.Ext(name)
		}
		return ""
	}
	return a.Size > 0 && b.Size > 0 && (a.Size == b.Size || compression(a.Name) != compression(b.Name))
}

// findSuspectedFiles returns the files that may be copies of another in their directory. dirs is the result of
// groupByDir.
func findSuspectedFiles(dirs map[string][]source.File) (suspects []*suspect) {
	add := func(originals []*source.File, copy *source.File, why evidence) {
		for _, original := range originals[max(0, len(originals)-maxComparedPairs):] {
			if mayBeEqual(original, copy) && areInSameSplit(path.Base(original.Name), path.Base(copy.Name)) {
				suspects = append(suspects, &suspect{evidence: why, pairs: []filePair{{original, copy}}})
			}
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		files := dirs[dir]
		if len(files) < 2 {
			continue
		}
		byStem, stems := make(map[string][]*source.File, len(files)), make([]string, len(files))
		for i := range files {
			stems[i] = fileStem(path.Base(files[i].Name))
			if original, _ := copyname.Original(path.Base(files[i].Name)); original != "" && fileStem(original) == stems[i] {
				stems[i] += " (1)" // the number follows the first extension, as in "a.csv (1).gz"
			}
			add(byStem[stems[i]], &files[i], sameName)
			byStem[stems[i]] = append(byStem[stems[i]], &files[i])
		}
		numbered := map[string][]*source.File{} // by the original's stem, since the original may be gone or different
		for i := range files {
			for _, o := range originsOf(stems[i]) {
				add(byStem[o.name], &files[i], o.evidence)
			}
			if original, _ := copyname.Original(stems[i]); original != "" && !isCounted(stems[i]) {
				add(numbered[original], &files[i], sharedOrigin)
				numbered[original] = append(numbered[original], &files[i])
			}
		}
	}
	return suspects
}

// isCounted reports whether name ends in a plain number, as "part 1" and "part 2" do.
func isCounted(name string) bool {
	_, hasWord := copyname.Original(name)
	return !hasWord && isDigit(name[len(name)-1])
}

func areInSameSplit(a, b string) bool { return slices.Equal(splitsInName(a), splitsInName(b)) }

// groupByDir groups files by their directory, which is relative to s.base and is empty or ends in a slash.
func (s *search) groupByDir(files []source.File) map[string][]source.File {
	return filelist.ByDir(files, func(f source.File) string {
		dir, _ := path.Split(s.relPath(f))
		return dir
	})
}

// findSuspectedDirs returns the directories that may contain copies, starting with the one that repeats the most
// files. dirs is the result of groupByDir. If needsWholeDir is set, a few equal files don't count.
func findSuspectedDirs(dirs map[string][]source.File, needsWholeDir bool) []*suspect {
	trees, isCompared := map[treeRoots]*suspect{}, map[treeRoots]bool{}
	compare := func(original, copy string, why evidence, needsMost bool) {
		if dirs[original] == nil || isCompared[treeRoots{original, copy}] || isCompared[treeRoots{copy, original}] {
			return
		}
		isCompared[treeRoots{original, copy}] = true
		pairs := matchFiles(dirs[original], dirs[copy], needsMost)
		if pairs == nil {
			return
		}
		var roots treeRoots
		roots.original, roots.copy = copyname.Roots(original, copy)
		if why != saysCopy && areDistinctParts(roots) {
			return
		}
		if trees[roots] == nil {
			trees[roots] = &suspect{treeRoots: roots, evidence: why}
		}
		trees[roots].pairs = append(trees[roots].pairs, pairs...)
	}
	sorted := slices.Sorted(maps.Keys(dirs))
	for _, dir := range sorted {
		for begin := 0; begin < len(dir); begin += strings.IndexByte(dir[begin:], '/') + 1 {
			end := begin + strings.IndexByte(dir[begin:], '/')
			for _, o := range originsOf(dir[begin:end]) { // as in "oak - Copy/young/"
				compare(dir[:begin]+o.name+dir[end:], dir, o.evidence, needsWholeDir)
			}
			for ; end < len(dir); end += 1 + strings.IndexByte(dir[end+1:]+"/", '/') { // as in cells/cells/healthy/
				compare(dir[:begin]+dir[end+1:], dir, sameName, needsWholeDir)
			}
		}
	}
	// A copy may also have an unrelated name, as in Leaves/healthy and plants/healthy. Datasets reuse names and sizes,
	// so that takes more evidence.
	type signature struct {
		dirName, firstFile string
		firstSize          int64
	}
	firstWith := map[signature]string{}
	for _, dir := range sorted {
		first := &dirs[dir][0]
		for _, dirName := range []string{path.Base(dir), ""} {
			key := signature{dirName, path.Base(first.Name), first.Size}
			original, ok := firstWith[key]
			switch {
			case !ok:
				firstWith[key] = dir
			case isBackup(original) && !isBackup(dir):
				compare(dir, original, sharedOrigin, true)
			case isBackup(dir),
				dirName != "" && haveDifferentSizes(dirs[dir]),
				!needsWholeDir && first.Size >= glanceBytes && withoutDigits(original) != withoutDigits(dir):
				compare(original, dir, sharedOrigin, true)
			}
		}
	}
	suspects := slices.SortedFunc(maps.Values(trees), func(a, b *suspect) int {
		return cmp.Or(len(b.pairs)-len(a.pairs), strings.Compare(a.copy, b.copy), strings.Compare(a.original, b.original))
	})
	return slices.DeleteFunc(suspects, func(c *suspect) bool { return needsWholeDir && len(c.pairs) == 1 && c.evidence != saysCopy })
}

// isBackup reports whether an element of the path dir is a usual name for a backup.
func isBackup(dir string) bool {
	dir = "/" + strings.ToLower(dir)
	return strings.Contains(dir, "backup") || strings.Contains(dir, "/bak/") || strings.Contains(dir, "/copy/")
}

func withoutDigits(name string) string {
	return strings.Join(strings.FieldsFunc(name, isDigit), "")
}

// areDistinctParts reports whether two directories are different partitions or splits, whose files may be equal.
func areDistinctParts(r treeRoots) bool {
	parent := slashpath.CommonDir([]string{r.original, r.copy})
	a, b := r.original[len(parent):], r.copy[len(parent):]
	if name, _ := copyname.Original(strings.TrimSuffix(b, "/")); name+"/" == a && strings.HasSuffix(b, ")/") { // "day=1 (1)"
		return false
	}
	return strings.Contains(a+b, "=") || !areInSameSplit(r.original, r.copy)
}

func haveDifferentSizes(files []source.File) bool {
	for i := range files {
		if files[i].Size != files[0].Size {
			return true
		}
	}
	return false
}

// matchFiles pairs the files of two directories that may be equal, and have the same name apart from a compression
// suffix. If needsMost is set, it returns nil unless most files of the smaller directory have a match. Both directories
// must be sorted by name.
func matchFiles(originals, copies []source.File, needsMost bool) (pairs []filePair) {
	smaller, larger, isSwapped := copies, originals, len(originals) < len(copies)
	if isSwapped {
		smaller, larger = originals, copies
	}
	compareName := func(f source.File, name string) int {
		return strings.Compare(f.Name[strings.LastIndexByte(f.Name, '/')+1:], name)
	}
	for i := range smaller {
		name := trimCompressionExt(path.Base(smaller[i].Name))
		first, _ := slices.BinarySearchFunc(larger, name, compareName)
		for k := first; k < min(first+2, len(larger)); k++ { // a.csv.gz follows a.csv
			if trimCompressionExt(path.Base(larger[k].Name)) == name && mayBeEqual(&smaller[i], &larger[k]) {
				pair := filePair{&larger[k], &smaller[i]}
				if isSwapped {
					pair = filePair{&smaller[i], &larger[k]}
				}
				pairs = append(pairs, pair)
				break
			}
		}
		if unmatched := i + 1 - len(pairs); needsMost && 2*unmatched >= len(smaller) {
			return nil
		}
	}
	return pairs
}
