package folder

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// folder is a dataset of image, audio or video files.
type folder struct {
	*format.Set
	zipEntries map[string]zipEntry // the files inside zip archives, by name; nil for a plain directory
	columns    []format.Column     // the schema, or nil if it is known only after reading the rows
	classes    []string
	labels     map[string]int64 // the label for each class name
	// columnAttrs holds the attributes of metadata columns that format.Rows does not preserve, such as class names.
	columnAttrs map[string]format.Column
	keys        []format.Key // the JSON keys found in metadata.jsonl
	isFlat      bool         // whether the zip archives lack class directories, so the samples have no labels
}

// sample describes how to build one row of a folder dataset.
type sample struct {
	files           []source.File // the files whose contents are copied into the row
	referencedBytes int64         // the total size of the files that are referenced instead of copied
	// main is the file named in error messages. Only its size counts when rows are divided into parts, so that adding
	// captions or masks does not change the shards.
	main *source.File
	// setColumns fills in the row, given the contents of files.
	setColumns func(ctx context.Context, number int, rows *format.Rows, contents [][]byte) error
	number     int // the number to pass to setColumns
}

func open(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	parts, err := (&folder{Set: set}).open(ctx, notes)
	return remapLabels(parts, set.Classes), err
}

func (d *folder) open(ctx context.Context, notes note.Sink) ([]format.Part, error) {
	if tables := format.FilterByName(d.Files, isMetadata); len(tables) > 0 {
		return d.openWithMetadata(ctx, notes, tables)
	}
	files, m := d.Files, format.MainMediaType(d.Files)
	if m != nil { // otherwise the files were recognized as images by their content
		files = format.FilterByName(files, format.MemoizeByExt(func(name string) bool { return !format.IsCaption(name) }))
	}
	m, captions := cmp.Or(m, format.ImageMedia), findCaptions(d.Files, files)
	fileIndices := make([]int, 0, len(files)) // the index of each sample in d.Files
	for i := range d.Files {
		if n := len(fileIndices); n < len(files) && d.Files[i].Name == files[n].Name {
			fileIndices = append(fileIndices, i)
		}
	}
	var fileClasses []string
	if d.isFlat {
		fileClasses = make([]string, len(files))
	} else {
		fileClasses, d.classes = d.assignClasses(files)
	}
	d.labels = map[string]int64{}
	for number, class := range d.classes {
		d.labels[class] = int64(number)
	}
	d.columns = []format.Column{format.BytesColumn(m.Column, m.Kind)}
	if len(d.classes) > 0 {
		label := format.NumberColumn("label", batch.Int64)
		label.Classes = d.classes
		d.columns = append(d.columns, label)
	}
	if len(captions) > 0 {
		noteCaptionsInOtherForm(notes, files, captions)
		d.columns = append(d.columns, format.BytesColumn(captionColumn, ipcfile.Text))
		if without := format.FilterByName(files, func(name string) bool { return captions[name] == nil }); len(without) > 0 {
			notes.Warnf(`%s: no matching .txt caption file was found, so column "text" is empty for these samples`,
				format.SummarizeNames(without[0].Name, len(without)))
		}
	}
	if d.FileNames {
		d.columns = append(d.columns, format.BytesColumn(format.FileName, ipcfile.Text))
	}
	err := d.checkPointers(ctx, files)
	if err != nil {
		return nil, err
	}
	setSample := func(i int, rows *format.Rows, contents [][]byte) (err error) {
		if d.Refs {
			err = rows.Set(m.Column, sampleRef(m, d.Files, fileIndices[i]))
		} else {
			err = rows.Set(m.Column, sampleValue(m, contents[0]))
		}
		err = cmp.Or(err, d.setLabel(rows, fileClasses[i]))
		if err != nil || len(captions) == 0 {
			return err
		}
		if caption := captions[files[i].Name]; caption != nil {
			return setCaption(rows, caption, contents[len(contents)-1])
		}
		return rows.Set(captionColumn, "")
	}
	set := func(_ context.Context, i int, rows *format.Rows, contents [][]byte) error {
		err := setSample(i, rows, contents)
		if !d.FileNames {
			return err
		}
		return cmp.Or(setFileName(rows, relativeFileName(files[i], fileClasses[i])), err) // the row outlives an unreadable caption
	}
	order := imageFolderOrder(files, fileClasses)
	return d.splitIntoParts(len(files), func(row int) sample {
		i := order[row]
		r := sample{files: files[i : i+1 : i+1], main: &files[i], number: i, setColumns: set}
		if d.Refs {
			r.files, r.referencedBytes = nil, files[i].Size
		}
		if caption := captions[files[i].Name]; caption != nil {
			r.files = append(r.files, *caption)
		}
		return r
	}), nil
}

// checkPointers returns an error if it finds a pointer file in place of a file's contents. It checks only if
// the files are referenced rather than copied, because copied files are checked when they are read.
func (d *folder) checkPointers(ctx context.Context, files []source.File) error {
	if !d.Refs {
		return nil
	}
	return source.CheckForPointers(ctx, files)
}

func (d *folder) setLabel(rows *format.Rows, class string) error {
	if len(d.classes) == 0 {
		return nil
	}
	if number, ok := d.labels[class]; ok {
		return rows.Set("label", number)
	}
	return rows.Set("label", nil)
}

// imageFolderOrder returns the indices of files in the order used by torchvision's ImageFolder. class[i] is the class
// name of files[i]. Files without a class come last.
func imageFolderOrder(files []source.File, class []string) []int {
	type run struct { // a range of consecutive files in one directory
		dir        string
		first, end int
	}
	var runs []run
	dirOf, ascending := format.MemoizeByDir(path.Clean), source.IsStrictlySorted(files)
	for i := range files {
		dir, n := dirOf(files[i].Name), len(runs)
		canExtendRun := ascending && n > 0
		if canExtendRun && runs[n-1].dir == dir && class[i-1] == class[i] {
			runs[n-1].end++
		} else {
			runs = append(runs, run{dir, i, i + 1})
		}
	}
	slices.SortStableFunc(runs, func(a, b run) int {
		i, k := a.first, b.first
		if class[i] == "" || class[k] == "" {
			return -cmp.Compare(class[i], class[k])
		}
		return cmp.Or(strings.Compare(class[i], class[k]), strings.Compare(a.dir, b.dir), strings.Compare(files[i].Name, files[k].Name))
	})
	order := make([]int, 0, len(files))
	for _, r := range runs {
		for i := r.first; i < r.end; i++ {
			order = append(order, i)
		}
	}
	return order
}
