package format

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// metaDir matches paths inside a metadata directory, such as LeRobot's meta/.
var metaDir = lazy.Regexp(`(^|/)meta(data)?/`)

// InMetaDir reports whether f is inside a meta/ or metadata/ directory of the dataset.
func InMetaDir(f source.File) bool { return metaDir().MatchString(f.Below()) }

// GlobPattern returns a glob pattern that matches files, which must all have the same format. Files in metadata
// directories are ignored unless there are no other files.
func GlobPattern(files []source.File) string {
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

// FilterByName returns the files whose names satisfy keep. The result may share memory with files.
func FilterByName(files []source.File, keep func(name string) bool) []source.File {
	return source.Filter(files, func(f *source.File) bool { return keep(f.Name) })
}

// MemoizeByDir returns a function that applies f to the directory of a path, as returned by path.Split. It caches the
// last result, because consecutive files are usually in the same directory.
func MemoizeByDir[T any](f func(dir string) T) func(name string) T {
	last, result := "", f("")
	return func(name string) T {
		if rest, ok := strings.CutPrefix(name, last); !ok || strings.IndexByte(rest, '/') >= 0 {
			last, _ = path.Split(name)
			result = f(last)
		}
		return result
	}
}

// SummarizeNames abbreviates a list of n names for a message, as in "a.csv and 2 more".
func SummarizeNames(first string, n int) string {
	if n == 1 {
		return first
	}
	return fmt.Sprintf("%s and %d more", first, n-1)
}

// TrimExt returns a name without its extension.
func TrimExt(name string) string { return strings.TrimSuffix(name, path.Ext(name)) }

// IsAuxiliary reports whether name is a well-known file that accompanies a dataset without being part of it, such as
// a README, a configuration file or a cached copy of the data.
func IsAuxiliary(name string) bool {
	name = path.Base(name)
	copied := strings.HasPrefix(name, "cache-") && strings.HasSuffix(name, ".arrow") // written by Python's datasets library
	return copied || slices.Contains(auxiliaryNames, name)
}

var auxiliaryNames = []string{
	"columns.json", "config.json", "dataset_dict.json", "dataset_info.json", "dataset_infos.json", "state.json",
	"LICENSE", "LICENSE.txt", "README.md", "README.txt", "requirements.txt",
}

// BareName returns the last element of a path in lower case, without a compression suffix or a shard number such as
// -00001-of-00128.
func BareName(name string) string {
	if name = TrimCompression(path.Base(name)); strings.Contains(name, "-of-") {
		name = shardNumber().ReplaceAllString(name, "")
	}
	return strings.ToLower(TrimCompression(name))
}

// shardNumber matches the numeric suffix of names such as train.tfrecord-00001-of-00128.
var shardNumber = lazy.Regexp(`-\d+-of-\d+$`)

// Ext returns the extension of a name in lower case, without .gz or .zst.
func Ext(name string) string { return strings.ToLower(path.Ext(TrimCompression(name))) }

// HasSuffix reports whether BareName(name) ends with any of the suffixes.
func HasSuffix(name string, suffixes []string) bool {
	name = BareName(name)
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}
