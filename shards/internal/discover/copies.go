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
	isCompressed := func(f source.File) bool { return format.Uncompressed(f.Name) != f.Name }
	if s.namesOnlyFiles() || f.Listed || f.Folder && !slices.ContainsFunc(read, isCompressed) || haveOneEnding(read) {
		return
	}
	stem := stemOf
	if f.Folder { // a.png beside a.jpg is more often a mask than a copy
		stem = format.Uncompressed
	}
	files := source.Filter(f.RowFiles(read), func(f *source.File) bool { return f.Size != 0 })
	originals := map[string]string{}
	var copies []string
	for _, file := range files {
		if _, ok := originals[stem(file.Name)]; ok {
			copies = append(copies, file.Name)
		} else {
			originals[stem(file.Name)] = file.Name
		}
	}
	if copies == nil {
		return
	}
	message := fmt.Sprintf("%s and %s seem to be copies, and both are read, so their rows come twice", originals[stem(copies[0])], copies[0])
	if len(copies) > 1 {
		message += fmt.Sprintf(" (%d files seem to be copies of others)", len(copies))
	}
	if pattern := patternWithoutCopies(files, len(originals)); pattern != "" {
		message += fmt.Sprintf(": open '%s', or move the copies away", pattern)
	} else {
		message += ": move the copies away, or name the files to read"
	}
	format.Warn(ctx, message)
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
	name = format.Uncompressed(name)
	if strings.ContainsFunc(path.Ext(name), unicode.IsDigit) {
		return name
	}
	return format.TrimExt(name)
}

// patternWithoutCopies returns a pattern that matches one file for each of so many stems, or "" if no
// ending does that.
func patternWithoutCopies(files []source.File, stems int) string {
	byEnding := map[string][]source.File{}
	for _, f := range files {
		ending := endingOf(f.Name)
		byEnding[ending] = append(byEnding[ending], f)
	}
	for _, ending := range slices.Sorted(maps.Keys(byEnding)) {
		if ending != "" && len(byEnding[ending]) == stems {
			return format.PatternOf(byEnding[ending])
		}
	}
	return ""
}
