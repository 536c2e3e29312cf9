package format

import (
	"context"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// IsFolder reports whether each file of the format is one sample.
func (f *Format) IsFolder() bool { return f.Name == "images" || f.Name == "audio" || f.Name == "video" }

// InPlace reports whether the rows of some files can refer to them by number: see Ref.
func (f *Format) InPlace(files []source.File) bool {
	return f.IsFolder() && !slices.ContainsFunc(files, func(f source.File) bool { return source.IsRemote(f.Name) })
}

// IsSample reports whether a name is that of an image, audio or video file.
func IsSample(name string) bool { return mediumOf(name) != nil }

// HasMetadata reports whether a table describes the samples of a folder.
func HasMetadata(files []source.File) bool { return filesWith(files, isMetadata) != nil }

// RowFiles returns the files without those that describe others: captions, metadata and indexes.
func (f *Format) RowFiles(files []source.File) []source.File {
	rows := filesWith(files, byEnding(func(name string) bool {
		if f.IsFolder() {
			return f.named(name) || f.Name == "images" && isCommonImage(name) || f.Name == "audio" && audioMedium.has(name)
		}
		return f.Name != "mds" || !isMDSIndex(name)
	}))
	if rows == nil { // their content has told the format
		return files
	}
	return rows
}

// classesOf returns the class of each file, or "" if it has none, and the sorted names of all
// classes. The files are those of the set that are samples, without captions and metadata.
func (s *Set) classesOf(files []source.File) (of, names []string) {
	if s.Classes != nil && len(s.Classes) == 0 {
		return make([]string, len(files)), nil
	}
	of = ClassesBelow(files)
	names = slices.Clone(s.Classes)
	for i, class := range of {
		if i == 0 || class != of[i-1] {
			names = append(names, class)
		}
	}
	slices.Sort(names)
	return of, slices.DeleteFunc(slices.Compact(names), func(class string) bool { return class == "" })
}

// Parts is f.Open, with the class numbers of Options.Classes.
func (f *Format) Parts(ctx context.Context, set *Set) ([]Part, error) {
	parts, err := markUnreadable(f.Open(source.Peeking(ctx), set))
	if slices.IsSorted(set.Classes) {
		return parts, err
	}
	numbers := map[string]int64{}
	for i, name := range set.Classes {
		numbers[name] = int64(i)
	}
	renumber := func(columns []Column) []Column {
		columns = slices.Clone(columns)
		for i, c := range columns {
			if c.Classes != nil && c.Kind != "" && c.Rows > 0 {
				labels := slices.Clone(batch.View[int64](c.Column))
				for row, label := range labels {
					labels[row] = numbers[c.Classes[label]]
				}
				columns[i].Column = batch.Values(c.Name, labels)
			}
			if c.Classes != nil {
				columns[i].Classes = set.Classes
			}
		}
		return columns
	}
	for i, p := range parts {
		parts[i].Columns = renumber(p.Columns)
		parts[i].Read = func(ctx context.Context, write func([]Column) error) error {
			return p.Read(ctx, func(columns []Column) error { return write(renumber(columns)) })
		}
	}
	return parts, err
}

// ClassesBelow returns the class of each file, or "" if it has none.
func ClassesBelow(files []source.File) []string {
	classes, folders := make([]string, len(files)), map[string]bool{}
	deeper, dirOf := false, ByDir(path.Clean)
	for i, f := range files {
		class, _, ok := strings.Cut(f.Below(), "/")
		if ok {
			classes[i], deeper = class, true
		}
		if !deeper {
			folders[dirOf(f.Name)] = true
		}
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
