package format

// This file checks the patterns that error messages suggest.

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// TryPattern applies pattern to listing, as opening it would. It returns the selected files, and the pattern as a message
// quotes it, with their number.
func TryPattern(pattern string, listing []source.File) (selected []source.File, quoted string) {
	clean := func(name string) string { return path.Clean("/" + name)[1:] }
	alternatives, _ := source.Expand(pattern) // an invalid pattern selects nothing
	var matchers []func(string) bool
	for _, alternative := range alternatives {
		matchers = append(matchers, source.Glob(clean(alternative)), source.Glob(path.Join(clean(alternative), "**", "*")))
	}
	selected = FilterByName(listing, func(name string) bool {
		name = clean(name)
		return slices.ContainsFunc(matchers, func(matches func(string) bool) bool { return matches(name) })
	})
	return selected, fmt.Sprintf("'%s' (%d of the %d files)", pattern, len(selected), len(listing))
}

// SuggestByExt returns a pattern for the extensions of files, which are some of listing, as TryPattern quotes it. The pattern
// also selects each of named.
func SuggestByExt(files, listing []source.File, named ...source.File) string {
	exts := map[string]bool{}
	for _, f := range files {
		exts[strings.TrimPrefix(path.Ext(f.Name), ".")] = true
	}
	pattern := GlobPattern(files)
	if len(exts) > 1 && !exts["gz"] && !exts["zst"] {
		pattern = TrimExt(pattern) + ".{" + strings.Join(slices.Sorted(maps.Keys(exts)), ",") + "}"
	}
	for _, f := range named {
		pattern = "{" + f.Name + "," + pattern + "}"
	}
	_, quoted := TryPattern(pattern, listing)
	return quoted
}

// IsSmallMinority reports whether a selection has so few of all files that it should not be suggested first.
func IsSmallMinority(selected, all int) bool { return 5*selected <= all }
