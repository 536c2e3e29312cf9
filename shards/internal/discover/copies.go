package discover

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// warnOfCopies warns if the names of some files differ only in their compression or extension, as
// zstd -d and gunzip -k leave them. All are read nonetheless, since saved positions count their rows.
func (s *search) warnOfCopies(ctx context.Context, f *format.Format, read []source.File) {
	if s.namesOnlyFiles() || f.Listed || f.Folder && format.FilesWith(read, format.ByExt(isCompressed)) == nil || haveOneEnding(read) {
		return
	}
	stem := stemOf
	if f.Folder { // a.png beside a.jpg is more often a mask than a copy
		stem = uncompressed
	}
	files := source.Filter(f.RowFiles(read), func(f *source.File) bool { return f.Size != 0 })
	above := copiesAbove(files)
	key := func(name string) string { // which a file shares with its copies
		for above[name] != "" {
			name = above[name]
		}
		return stem(name)
	}
	originals := map[string]string{}
	var copies []string
	for _, file := range files {
		if _, ok := originals[key(file.Name)]; ok {
			copies = append(copies, file.Name)
		} else {
			originals[key(file.Name)] = file.Name
		}
	}
	if copies == nil {
		return
	}
	message := fmt.Sprintf("%s and %s seem to be copies of the same data; both are read, so rows may be duplicated",
		originals[key(copies[0])], copies[0])
	if len(copies) > 1 {
		message += fmt.Sprintf(" (%d files seem to be duplicates)", len(copies))
	}
	if pattern := patternWithoutCopies(files, key, len(originals)); pattern != "" {
		message += fmt.Sprintf("; open '%s' instead, or move the copies elsewhere", pattern)
	} else {
		message += "; move the copies elsewhere, or specify the files to read"
	}
	format.Warn(ctx, message)
}

// copiesAbove maps a file to its copy in the directory above, as unpacked/a.jsonl to a.jsonl.gz. Only
// one of the two is compressed. Partitions reuse their names, so a file is no copy if its directory is
// named like day=1, or if a directory beside it has such a file too.
func copiesAbove(files []source.File) map[string]string {
	type name struct {
		uncompressed string
		isCompressed bool
	}
	byName := make(map[name]string, len(files))
	for _, f := range files {
		byName[name{uncompressed(f.Name), isCompressed(f.Name)}] = f.Name
	}
	below := map[string][]string{}
	for _, f := range files {
		dir, base := path.Split(f.Name)
		parent, folder := path.Split(strings.TrimSuffix(dir, "/"))
		other, ok := byName[name{parent + uncompressed(base), !isCompressed(base)}]
		if ok && folder != "" && !strings.Contains(folder, "=") {
			below[other] = append(below[other], f.Name)
		}
	}
	above := map[string]string{}
	for other, names := range below {
		if len(names) == 1 {
			above[names[0]] = other
		}
	}
	return above
}

// haveOneEnding quickly rules out copies among the files of most data sets.
func haveOneEnding(files []source.File) bool {
	if len(files) < 2 {
		return true
	}
	ending := endingOf(files[0].Name)
	return !slices.ContainsFunc(files, func(f source.File) bool { return endingOf(f.Name) != ending })
}

// endingOf returns what stemOf removes from a name.
func endingOf(name string) string { return name[len(stemOf(name)):] }

// stemOf returns a name without its compression and extension. An extension with digits stays, since it
// may number the files, as in train.tfrecord-00001-of-00002.
func stemOf(name string) string {
	name = uncompressed(name)
	if strings.ContainsFunc(path.Ext(name), unicode.IsDigit) {
		return name
	}
	return format.TrimExt(name)
}

// patternWithoutCopies returns a pattern that matches one file for each of so many keys, or "" if no
// ending does that.
func patternWithoutCopies(files []source.File, key func(name string) string, keys int) string {
	byEnding := map[string][]source.File{}
	for _, f := range files {
		ending := endingOf(f.Name)
		byEnding[ending] = append(byEnding[ending], f)
	}
	for _, ending := range slices.Sorted(maps.Keys(byEnding)) {
		if ending != "" && len(byEnding[ending]) == keys && haveOwnKeys(byEnding[ending], key) {
			return format.PatternOf(byEnding[ending])
		}
	}
	return ""
}

// haveOwnKeys reports whether no two files have the same key.
func haveOwnKeys(files []source.File, key func(name string) string) bool {
	keys := map[string]bool{}
	for _, f := range files {
		keys[key(f.Name)] = true
	}
	return len(keys) == len(files)
}
