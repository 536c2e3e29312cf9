package discover

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// warnDuplicateFiles warns if selected contains files whose names differ only in their extension or compression
// suffix, as happens after zstd -d or gunzip -k. The duplicates are still read, because saved iterator states count
// their rows.
func (s *search) warnDuplicateFiles(ctx context.Context, f *format.Format, selected []source.File) {
	if s.isExplicitFileList() || f.HasManifest {
		return
	}
	isUncompressedFolder := f.Folder && format.FilterByName(selected, format.MemoizeByExt(isCompressed)) == nil
	if isUncompressedFolder || haveSameExt(selected) {
		return
	}
	stem := fileStem
	if f.Folder { // a.png next to a.jpg is more often a mask than a copy
		stem = trimCompressionExt
	}
	files := source.Filter(f.RowFiles(selected), func(f *source.File) bool { return f.Size != 0 })
	parentCopies := findCopiesInParent(files)
	key := func(name string) string { // a file and its copies have the same key
		for parentCopies[name] != "" {
			name = parentCopies[name]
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
	original := originals[key(copies[0])]
	extensionsDiffer := path.Ext(trimCompressionExt(original)) != path.Ext(trimCompressionExt(copies[0]))
	if s.Format.Format != "" && extensionsDiffer { // any extension is read, as in eng.train and eng.testa
		format.Warn(ctx, fmt.Sprintf("%s and %s differ only in their extensions, so they may be different splits, languages or "+
			"copies, but both are read; specify the file to read, or list several in braces", original, copies[0]))
		return
	}
	message := fmt.Sprintf("%s and %s seem to be copies of the same data; both are read, so rows may be duplicated",
		original, copies[0])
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

// findCopiesInParent maps file names to their likely copies in the parent directory, such as unpacked/a.jsonl to
// a.jsonl.gz. Exactly one file of each pair is compressed. Because partitions reuse file names, a file is ignored if
// its directory has a name like day=1, or if a sibling directory contains a matching file too.
func findCopiesInParent(files []source.File) map[string]string {
	type name struct {
		uncompressed string
		isCompressed bool
	}
	byName := make(map[name]string, len(files))
	for _, f := range files {
		byName[name{trimCompressionExt(f.Name), isCompressed(f.Name)}] = f.Name
	}
	childCopies := map[string][]string{}
	for _, f := range files {
		dir, base := path.Split(f.Name)
		parent, folder := path.Split(strings.TrimSuffix(dir, "/"))
		other, ok := byName[name{parent + trimCompressionExt(base), !isCompressed(base)}]
		if ok && folder != "" && !strings.Contains(folder, "=") {
			childCopies[other] = append(childCopies[other], f.Name)
		}
	}
	parentCopies := map[string]string{}
	for other, names := range childCopies {
		if len(names) == 1 {
			parentCopies[names[0]] = other
		}
	}
	return parentCopies
}

// haveSameExt reports whether all files have the same extension and compression suffix. It is a fast way to rule out
// duplicates in most datasets.
func haveSameExt(files []source.File) bool {
	if len(files) < 2 {
		return true
	}
	ending := fullExt(files[0].Name)
	return !slices.ContainsFunc(files, func(f source.File) bool { return fullExt(f.Name) != ending })
}

// fullExt returns the extension of name together with any compression suffix, such as ".csv.gz". It is the complement
// of fileStem.
func fullExt(name string) string { return name[len(fileStem(name)):] }

// fileStem returns name without its compression suffix and extension. An extension that contains digits is kept,
// because it may hold a shard number, as in train.tfrecord-00001-of-00002.
func fileStem(name string) string {
	name = trimCompressionExt(name)
	if strings.ContainsFunc(stabletext.Mask(path.Ext(name)), unicode.IsDigit) {
		return name
	}
	return format.TrimExt(name)
}

// patternWithoutCopies returns a glob pattern that selects exactly one copy of each file by its extension, or "" if
// there is no such pattern. key maps all copies of a file to the same string, and numKeys is the number of distinct
// keys.
func patternWithoutCopies(files []source.File, key func(name string) string, numKeys int) string {
	byEnding := map[string][]source.File{}
	for _, f := range files {
		ending := fullExt(f.Name)
		byEnding[ending] = append(byEnding[ending], f)
	}
	for _, ending := range slices.Sorted(maps.Keys(byEnding)) {
		if ending != "" && len(byEnding[ending]) == numKeys && haveUniqueKeys(byEnding[ending], key) {
			return format.GlobPattern(byEnding[ending])
		}
	}
	return ""
}

// haveUniqueKeys reports whether key returns a different value for every file.
func haveUniqueKeys(files []source.File, key func(name string) string) bool {
	keys := map[string]bool{}
	for _, f := range files {
		keys[key(f.Name)] = true
	}
	return len(keys) == len(files)
}
