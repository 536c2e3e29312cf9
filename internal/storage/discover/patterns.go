package discover

// This file builds the paths that error messages suggest for a subset of the listed files.

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// maxSuggestion is the number of bytes by which a suggested path may be longer than the dataset's path.
const maxSuggestion = 200

// suggestPattern returns a pattern for files as a message quotes it. ok is false if it is too long for a message, or if it
// does not select the same data files from the listing.
func (s *search) suggestPattern(files []source.File) (quoted string, ok bool) {
	pattern := s.patternFor(files)
	if len(pattern) >= len(s.path)+maxSuggestion {
		return "", false
	}
	hasData := func(f *source.File) bool { return isData(*f) }
	selected, quoted := format.TryPattern(pattern, source.Filter(s.files, hasData))
	wanted := source.Filter(files, hasData)
	return quoted, len(selected) == len(wanted) && len(filelist.ExcludeNames(selected, filelist.AddNames(nil, wanted))) == 0
}

// advisePattern says how to read only files, which subject describes. fallback applies if no pattern selects them.
func (s *search) advisePattern(subject string, files []source.File, fallback string) string {
	if quoted, ok := s.suggestPattern(files); ok {
		return fmt.Sprintf("to read %s alone, open %s", subject, quoted)
	}
	return fmt.Sprintf("to read %s alone, %s", subject, fallback)
}

// adviseTrainingFiles returns the advice of a doubt about held-out data, which says how to read the training files alone.
func (s *search) adviseTrainingFiles(training []source.File) string {
	return s.advisePattern("the training files", training, "move them into a directory named train, and open that")
}

// patternFor returns a path or glob pattern that selects files, for use in error messages. It is built from the
// shortest name prefixes that no other data file shares.
func (s *search) patternFor(files []source.File) string {
	var others, parts []string
	for _, f := range filelist.ExcludeNames(s.files, filelist.AddNames(nil, files)) {
		if isData(f) {
			others = append(others, s.relPath(f))
		}
	}
	hasData := slices.ContainsFunc(files, isData)
	for _, f := range files {
		if hasData && !isData(f) {
			continue
		}
		prefix, isWhole := distinctPrefix(s.relPath(f), others)
		if part := s.selectorFor(f, prefix, isWhole); len(parts) == 0 || part != parts[len(parts)-1] {
			parts = append(parts, part)
		}
	}
	slices.Sort(parts)
	if parts = slices.Compact(parts); len(parts) == 1 {
		return s.escape(s.base) + parts[0]
	}
	for i, part := range parts {
		parts[i] = strings.ReplaceAll(part, ",", "?")
	}
	return s.escape(s.base) + "{" + strings.Join(parts, ",") + "}"
}

// distinctPrefix returns a short prefix of rel that none of the sorted paths in others has. isWhole reports whether the
// prefix is the path of a directory or of the file, rather than the start of a file's name.
func distinctPrefix(rel string, others []string) (prefix string, isWhole bool) {
	n := 0
	i, _ := slices.BinarySearch(others, rel)
	for _, other := range others[max(0, i-1):min(i+1, len(others))] {
		n = max(n, slashpath.CommonPrefixLen(rel, other))
	}
	if slash := strings.IndexByte(rel[n:], '/'); slash >= 0 {
		return rel[:n+slash], true
	}
	if end := strings.IndexFunc(rel[n:], func(r rune) bool { return r < unicode.MaxASCII && !unicode.IsLetter(r) }); end >= 0 {
		return rel[:n+max(1, end)], false
	}
	return rel, true
}

// selectorFor returns a pattern, relative to s.base, for the listed files that share prefix with f. prefix and isWhole are
// the results of distinctPrefix. If the dataset's path is itself a pattern, the result matches no file that it omits.
func (s *search) selectorFor(f source.File, prefix string, isWhole bool) string {
	root := s.relPath(source.File{Name: f.Root})
	isListedInFull := s.isDir || prefix == root || strings.HasPrefix(prefix, root+"/")
	switch {
	case isListedInFull && isWhole:
		return s.escape(prefix)
	case isListedInFull && prefix != root:
		return s.escape(prefix) + "*"
	}
	// Put the prefix in place of the start of the pattern, as in train*.csv for *.csv, or train/*/*.png for */*/*.png.
	elems := strings.Split(strings.TrimSuffix(s.pattern, "/"), "/")
	rest := elems[max(0, len(elems)-strings.Count(root[min(len(prefix), len(root)):], "/")):]
	if i := slices.Index(elems, "**"); i >= 0 && i < len(elems)-len(rest)+1 {
		rest = elems[i:]
	}
	narrowed := s.escape(prefix) + "/" + path.Join(rest...)
	if last := elems[len(elems)-1]; !isWhole {
		narrowed = s.escape(prefix) + last[max(0, strings.IndexByte(last, '*')):]
	}
	if !strings.Contains(s.pattern, "{") && source.Glob(narrowed)(root) {
		return narrowed
	}
	return s.escape(root)
}

// globEscaper makes a name match itself. Braces cannot be escaped, so a wildcard stands for them.
var globEscaper = strings.NewReplacer("[", "[[]", "*", "[*]", "?", "[?]", "{", "?", "}", "?")

// escape returns a pattern that matches name. HTTP URLs have no patterns, and are returned unchanged.
func (s *search) escape(name string) string {
	if strings.HasPrefix(s.base, "http://") || strings.HasPrefix(s.base, "https://") {
		return name
	}
	return globEscaper.Replace(name)
}
