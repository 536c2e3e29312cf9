// Package filelist searches, groups and subtracts listings of files, and reads the small files that describe a dataset.
package filelist

import (
	"cmp"
	"path"
	"sort"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// WithPrefix returns the files whose names begin with prefix, or nil if there are none. files must be sorted by
// name.
func WithPrefix(files []source.File, prefix string) []source.File {
	files = files[sort.Search(len(files), func(i int) bool { return files[i].Name >= prefix }):]
	if n := sort.Search(len(files), func(i int) bool { return !strings.HasPrefix(files[i].Name, prefix) }); n > 0 {
		return files[:n:n]
	}
	return nil
}

// AddNames adds the name of each file to set and returns set. If set is nil, a new one is allocated.
func AddNames(set map[string]bool, files []source.File) map[string]bool {
	if set == nil {
		set = make(map[string]bool, len(files))
	}
	for _, f := range files {
		set[f.Name] = true
	}
	return set
}

// ExcludeNames returns the files whose names are not in set. The result may alias files.
func ExcludeNames(files []source.File, set map[string]bool) []source.File {
	if len(set) == 0 {
		return files
	}
	return source.Filter(files, func(f *source.File) bool { return !set[f.Name] })
}

// Subtract returns the files that are not in exclude, comparing by name. The result may alias files.
func Subtract(files, exclude []source.File) []source.File {
	if len(files) == 0 || len(files) == len(exclude) && &files[0] == &exclude[0] {
		return nil
	} else if !source.IsStrictlySorted(files) || !source.IsStrictlySorted(exclude) {
		return ExcludeNames(files, AddNames(nil, exclude))
	}
	return source.Filter(files, func(f *source.File) bool {
		for len(exclude) > 0 && exclude[0].Name < f.Name {
			exclude = exclude[1:]
		}
		return len(exclude) == 0 || exclude[0].Name != f.Name
	})
}

// ByDir groups files by directory, and sorts each group by name. dirOf returns a file's key, which must be the same for
// all files of a directory.
func ByDir(files []source.File, dirOf func(source.File) string) map[string][]source.File {
	dirs := map[string][]source.File{}
	for len(files) > 0 {
		prefix, _ := path.Split(files[0].Name)
		n := 1
		for n < len(files) && strings.HasPrefix(files[n].Name, prefix) && strings.IndexByte(files[n].Name[len(prefix):], '/') < 0 {
			n++
		}
		if dir := dirOf(files[0]); dirs[dir] == nil {
			dirs[dir] = files[:n:n]
		} else {
			dirs[dir] = append(dirs[dir], files[:n]...)
		}
		files = files[n:]
	}
	for dir, group := range dirs {
		dirs[dir] = source.Sorted(group) // several splits may have been concatenated
	}
	return dirs
}

// CompareNumbers orders two strings of decimal digits by their values.
func CompareNumbers(a, b string) int {
	a, b = strings.TrimLeft(a, "0"), strings.TrimLeft(b, "0")
	return cmp.Or(len(a)-len(b), cmp.Compare(a, b))
}
