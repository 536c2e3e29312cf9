package source

import (
	"slices"
	"strings"
)

// Filter returns the files for which keep returns true, or nil if there are none. It calls keep once per file, in
// order. The result may alias files, because copying a long listing takes longer than filtering it.
func Filter(files []File, keep func(*File) bool) []File {
	kept, n := make([]bool, len(files)), 0
	for i := range files {
		kept[i] = keep(&files[i])
		if kept[i] {
			n++
		}
	}
	first := slices.Index(kept, true)
	if n == 0 {
		return nil
	} else if !slices.Contains(kept[first:first+n], false) {
		return files[first : first+n : first+n]
	}
	filtered := make([]File, 0, n)
	for i := range files {
		if kept[i] {
			filtered = append(filtered, files[i])
		}
	}
	return filtered
}

// CompareNames orders files by name.
func CompareNames(a, b File) int { return strings.Compare(a.Name, b.Name) }

// Sorted returns files sorted by name. It does not modify files, but the result may alias it.
func Sorted(files []File) []File {
	if IsStrictlySorted(files) {
		return files
	}
	return slices.SortedFunc(slices.Values(files), CompareNames)
}

// IsStrictlySorted reports whether files is sorted by name and has no duplicate names.
func IsStrictlySorted(files []File) bool {
	for i := 1; i < len(files); i++ {
		if files[i-1].Name >= files[i].Name {
			return false
		}
	}
	return true
}
