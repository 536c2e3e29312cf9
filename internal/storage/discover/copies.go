package discover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// This file refuses a dataset that contains the same data twice. Names and sizes identify the suspects
// (copies_suspects.go), and contents confirm one (copies_contents.go).

// maxComparedFiles is the number of files that are compared to confirm that a directory is a copy.
const maxComparedFiles = 3

// checkCopies raises a doubt if a selected data file or directory is a copy of another.
func (s *search) checkCopies(ctx context.Context, d *Found, f *format.Format) {
	if d.Choice.Check(note.Doubt{}) == nil || f.HasManifest { // saves the reads
		return
	}
	repeatsRows := func(pair filePair) bool { return s.haveSameContents(ctx, pair) && hasRows(ctx, s.Notes, f, *pair.copy) }
	if doubt, ok := s.findCopy(f, d.Files, repeatsRows); ok {
		s.doubt(doubt)
	}
}

// findCopy returns the doubt about the first copy among the selected files, which have the format f. areEqual compares
// the contents of a suspected pair.
func (s *search) findCopy(f *format.Format, selected []source.File, areEqual func(filePair) bool) (note.Doubt, bool) {
	// Two samples may well be equal, so only a directory of them counts. Likewise, equal labels may be stored beside
	// different arrays.
	areSamples := f.Folder
	if !areSamples {
		selected = f.RowFiles(selected)
	}
	needsWholeDir := areSamples || len(selected) > 0 && isArrayFile(selected[0].Name)
	dirs := s.groupByDir(selected)
	suspects := findSuspectedDirs(dirs, needsWholeDir)
	if areSamples && len(suspects) > 0 && folder.HasMetadata(selected) { // only metadata files add rows
		isMetadata := func(p filePair) bool { return strings.HasPrefix(path.Base(p.copy.Name), "metadata.") }
		suspects = slices.DeleteFunc(suspects, func(c *suspect) bool { return !slices.ContainsFunc(c.pairs, isMetadata) })
	}
	if !areSamples {
		suspects = append(suspects, findSuspectedFiles(dirs)...)
	}
	slices.SortStableFunc(suspects, func(a, b *suspect) int { return cmp.Compare(a.evidence, b.evidence) })
	for _, c := range suspects {
		if example, isWhole := c.confirm(areEqual, needsWholeDir); isWhole || example.copy != nil && !needsWholeDir {
			return s.describeCopy(c, example, isWhole, suspects, selected), true
		}
	}
	return note.Doubt{}, false
}

func isArrayFile(name string) bool { return format.HasSuffix(name, []string{".npy", ".npz", "-ubyte"}) }

// confirm compares a few evenly spaced pairs. It returns an equal pair, if there is one, and whether all were equal. If
// needsAll is set, it stops at the first pair that differs.
func (c *suspect) confirm(areEqual func(filePair) bool, needsAll bool) (example filePair, isWhole bool) {
	n, isWhole := min(len(c.pairs), maxComparedFiles), true
	for i := 0; i < n && (isWhole || !needsAll); i++ {
		if pair := c.pairs[i*len(c.pairs)/n]; areEqual(pair) {
			example = cmp.Or(example, pair)
		} else {
			isWhole = false
		}
	}
	return example, isWhole
}

// describeCopy returns the doubt about c, which is one of the suspects among files. example is a pair of equal files,
// and isWhole indicates that no pair was found to differ.
func (s *search) describeCopy(c *suspect, example filePair, isWhole bool, suspects []*suspect, files []source.File) note.Doubt {
	doubt := note.Doubt{
		Cause:  fmt.Sprintf("%s is a copy of %s, so its rows would be read twice", example.copy.Name, example.original.Name),
		Advice: fmt.Sprintf("remove %s from the dataset", example.copy.Name),
	}
	if dir := s.base + strings.TrimSuffix(c.copy, "/"); c.copy != "" {
		doubt.Cause = fmt.Sprintf("%s contains copies of other files, so rows would be read twice: for example, %s is a copy of %s",
			dir, example.copy.Name, example.original.Name)
		inCopy := format.FilterByName(files, func(name string) bool { return strings.HasPrefix(cleanPath(name), dir+"/") })
		doubt.Advice = fmt.Sprintf("remove %s from the dataset", dir)
		if !isWhole || len(inCopy) > len(c.pairs) {
			doubt.Advice = "keep only one copy of each file, but note that the directory also contains files that are not copies"
		} else if s.isDir && 2*len(c.pairs) == len(files) && len(splitsInName(c.copy)) == 0 {
			doubt.Advice = fmt.Sprintf("to read only the copies, open '%s' instead; to read only the originals, %s", dir, doubt.Advice)
		}
	} else if len(suspects) > 1 {
		doubt.Advice += ", and any other copies"
	}
	if pattern := patternWithoutCopies(files, suspects); pattern != "" && s.isDir { // it could match more than the user's pattern
		doubt.Advice = fmt.Sprintf("open %s instead, or keep only one copy of each file", pattern)
	}
	return doubt
}

// patternWithoutCopies returns a quoted pattern that selects files by their extension, so that it omits one file of each
// suspected pair, and no other file. It returns "" if there is no such pattern.
func patternWithoutCopies(files []source.File, suspects []*suspect) string {
	byExt := map[string][]source.File{}
	for _, f := range files {
		byExt[fullExt(f.Name)] = append(byExt[fullExt(f.Name)], f)
	}
	for _, ext := range slices.Sorted(maps.Keys(byExt)) {
		omitted, keepsBoth := map[string]bool{}, false
		for _, c := range suspects {
			for _, pair := range c.pairs {
				switch keepsOriginal, keepsCopy := fullExt(pair.original.Name) == ext, fullExt(pair.copy.Name) == ext; {
				case keepsOriginal && keepsCopy:
					keepsBoth = true
				case keepsOriginal:
					omitted[pair.copy.Name] = true
				case keepsCopy:
					omitted[pair.original.Name] = true
				}
			}
		}
		if ext != "" && !keepsBoth && len(byExt[ext])+len(omitted) == len(files) {
			return format.SuggestByExt(byExt[ext], files)
		}
	}
	return ""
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
