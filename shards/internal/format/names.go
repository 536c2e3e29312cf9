package format

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// metaDir matches the files in directories that describe the data, such as meta/ of LeRobot.
var metaDir = lazy.Regexp(`(^|/)meta(data)?/`)

// InMetaDir reports whether a file is in a directory with descriptions of the data.
func InMetaDir(f source.File) bool { return metaDir().MatchString(f.Below()) }

// PatternOf returns a pattern for some files of one format, without those that InMetaDir finds
// beside others.
func PatternOf(files []source.File) string {
	data := slices.DeleteFunc(slices.Clone(files), InMetaDir)
	if len(data) > 0 {
		files = data
	}
	dir, base := path.Split(files[0].Name)
	deep := ""
	for _, f := range files {
		for !strings.HasPrefix(f.Name, dir) {
			dir = dir[:strings.LastIndexByte(dir[:len(dir)-1], '/')+1]
			deep = "**/"
		}
		if strings.Contains(f.Name[len(dir):], "/") {
			deep = "**/"
		}
	}
	ending := path.Ext(base)
	if ending == ".gz" || ending == ".zst" {
		ending = path.Ext(TrimExt(base)) + ending
	}
	return dir + deep + "*" + ending
}

// FilesWith returns the files whose names pass a test. The result may share their memory.
func FilesWith(files []source.File, test func(name string) bool) []source.File {
	return source.Filter(files, func(f *source.File) bool { return test(f.Name) })
}

// ByDir returns a function that calls f with the directory of a path, as path.Split gives it. It
// remembers the last result, since many files in a row have the same directory.
func ByDir[T any](f func(dir string) T) func(name string) T {
	last, result := "", f("")
	return func(name string) T {
		if rest, ok := strings.CutPrefix(name, last); !ok || strings.IndexByte(rest, '/') >= 0 {
			last, _ = path.Split(name)
			result = f(last)
		}
		return result
	}
}

// FirstAndMore names the first of n files.
func FirstAndMore(first string, n int) string {
	if n == 1 {
		return first
	}
	return fmt.Sprintf("%s and %d more", first, n-1)
}

// TrimExt returns a name without its extension.
func TrimExt(name string) string { return strings.TrimSuffix(name, path.Ext(name)) }

// IsNote reports whether a file says something about the data beside it, or has a copy of
// some.
func IsNote(name string) bool {
	name = path.Base(name)
	copied := strings.HasPrefix(name, "cache-") && strings.HasSuffix(name, ".arrow") // by Python's datasets
	return copied || slices.Contains(notes, name)
}

var notes = []string{
	"columns.json", "config.json", "dataset_dict.json", "dataset_info.json", "dataset_infos.json", "state.json",
	"LICENSE", "LICENSE.txt", "README.md", "README.txt", "requirements.txt",
	"Thumbs.db", "desktop.ini", // of Windows
}

// BareName returns the last part of a name in lower case, without compression and numbers.
func BareName(name string) string {
	if name = Uncompressed(path.Base(name)); strings.Contains(name, "-of-") {
		name = partNumber().ReplaceAllString(name, "")
	}
	return strings.ToLower(Uncompressed(name))
}

// partNumber is at the end of names such as train.tfrecord-00001-of-00128.
var partNumber = lazy.Regexp(`-\d+-of-\d+$`)

// Ext returns the extension of a name in lower case, without .gz or .zst.
func Ext(name string) string { return strings.ToLower(path.Ext(Uncompressed(name))) }

// HasSuffix reports whether the BareName of a file ends in one of some suffixes.
func HasSuffix(name string, suffixes []string) bool {
	name = BareName(name)
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}
