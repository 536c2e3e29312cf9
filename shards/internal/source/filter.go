package source

import (
	"slices"
)

// Filter returns the files that keep accepts, or nil. It calls keep for each file, in order. The
// result may share the memory of files: copying a long listing takes longer than testing it.
func Filter(files []File, keep func(*File) bool) []File {
	kept, n := make([]bool, len(files)), 0
	for i := range files {
		if kept[i] = keep(&files[i]); kept[i] {
			n++
		}
	}
	first := slices.Index(kept, true)
	if n == 0 {
		return nil
	} else if !slices.Contains(kept[first:first+n], false) {
		return files[first : first+n : first+n]
	}
	some := make([]File, 0, n)
	for i := range files {
		if kept[i] {
			some = append(some, files[i])
		}
	}
	return some
}

// Ascending reports whether the files are sorted by name, and no name comes twice.
func Ascending(files []File) bool {
	for i := 1; i < len(files); i++ {
		if files[i-1].Name >= files[i].Name {
			return false
		}
	}
	return true
}
