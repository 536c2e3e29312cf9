package format

import (
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// classesOf returns the class of each file, or "" if it has none, and the sorted names of all
// classes. The files are those of the set that are samples, without captions and metadata.
func (s *Set) classesOf(files []source.File) (of, names []string) {
	of = classesBelow(files)
	names = slices.Compact(slices.Sorted(slices.Values(of)))
	return of, slices.DeleteFunc(names, func(class string) bool { return class == "" })
}

// classesBelow returns the class of each file, or "" if it has none.
func classesBelow(files []source.File) []string {
	classes, folders := make([]string, len(files)), map[string]bool{}
	deeper := false
	for i, f := range files {
		class, _, ok := strings.Cut(f.Below(), "/")
		if ok {
			classes[i], deeper = class, true
		}
		folders[path.Dir(f.Name)] = true
	}
	if deeper || len(folders) < 2 {
		return classes
	}
	for i, f := range files {
		folder := path.Dir(f.Name)
		if whole, err := filepath.Abs(folder); err == nil && !source.IsRemote(f.Name) { // it may be . or ..
			folder = filepath.ToSlash(whole)
		}
		classes[i] = path.Base(folder)
	}
	return classes
}
