package folder

import (
	"context"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// HasMetadata reports whether files includes a metadata file, such as metadata.csv.
func HasMetadata(files []source.File) bool { return format.FilterByName(files, isMetadata) != nil }

// assignClasses returns the class name of each file ("" if it has none), and the sorted list of all class names.
// files must contain only samples, not caption or metadata files.
func (d *folder) assignClasses(files []source.File) (fileClasses, names []string) {
	if d.Classes != nil && len(d.Classes) == 0 {
		return make([]string, len(files)), nil
	}
	fileClasses = ClassesFromPaths(files)
	names = slices.Clone(d.Classes)
	labelOf, last := Labeler(d.Classes), ""
	for i, class := range fileClasses {
		if i > 0 && class == last {
			fileClasses[i] = fileClasses[i-1]
			continue
		}
		last = class
		if label := labelOf(class); label >= 0 {
			fileClasses[i] = d.Classes[label]
		}
		names = append(names, fileClasses[i])
	}
	slices.Sort(names)
	return fileClasses, slices.DeleteFunc(slices.Compact(names), func(class string) bool { return class == "" })
}

// Labeler returns a function that finds a name's index in classes, or returns -1. A name that is not among them also
// matches a class that differs only in its Unicode form.
func Labeler(classes []string) func(name string) int {
	labels := make(map[string]int, len(classes))
	for label, name := range classes {
		labels[norm.NFC.String(name)] = label
	}
	for label, name := range classes {
		labels[name] = label
	}
	return func(name string) int {
		if label, ok := labels[name]; ok {
			return label
		} else if label, ok := labels[norm.NFC.String(name)]; ok {
			return label
		}
		return -1
	}
}

// ClassesFromPaths returns the class name of each file, or "" if it has none. The class is the first directory below
// the path that the user specified. If no file is in a subdirectory, but the files span several directories, those
// directories are the classes.
func ClassesFromPaths(files []source.File) []string {
	classes, folders := make([]string, len(files)), map[string]bool{}
	hasSubdirs, dirOf := false, format.MemoizeByDir(path.Clean)
	for i, f := range files {
		class, _, ok := strings.Cut(f.Below(), "/")
		if ok {
			classes[i], hasSubdirs = class, true
		}
		if !hasSubdirs {
			folders[dirOf(f.Name)] = true
		}
	}
	if hasSubdirs || len(folders) < 2 {
		return classes
	}
	for i, f := range files {
		folder := slashpath.Dir(f.Name)
		if whole, err := slashpath.Abs(folder); err == nil && !source.IsRemote(f.Name) { // resolve "." and ".."
			folder = whole
		}
		classes[i] = path.Base(folder)
	}
	return classes
}

// remapLabels changes parts so that each label is an index into classes, which discovery supplies, instead of into
// the sorted class names. It does nothing if classes is already sorted.
func remapLabels(parts []format.Part, classes []string) []format.Part {
	if slices.IsSorted(classes) {
		return parts
	}
	numbers := map[string]int64{}
	for i, name := range classes {
		numbers[name] = int64(i)
	}
	renumber := func(columns []format.Column) []format.Column {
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
				columns[i].Classes = classes
			}
		}
		return columns
	}
	for i, p := range parts {
		parts[i].Columns = renumber(p.Columns)
		parts[i].Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
			return p.Read(ctx, notes, func(columns []format.Column) error { return write(renumber(columns)) })
		}
	}
	return parts
}
