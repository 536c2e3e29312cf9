package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/parquet"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// metadataFormats maps each recognized metadata file name to its format. As in Hugging Face Datasets, a metadata file
// lists the rows of a folder, and refers to the media files by path.
func metadataFormats() map[string]*format.Format {
	return map[string]*format.Format{"metadata.csv": csv.Format, "metadata.jsonl": json.Lines(), "metadata.parquet": parquet.Format}
}

func isMetadata(name string) bool {
	return (strings.HasSuffix(name, ".csv") || strings.HasSuffix(name, ".jsonl") || strings.HasSuffix(name, ".parquet")) &&
		MetadataFormat(name) != nil
}

// MetadataFiles returns the metadata files among files.
func MetadataFiles(files []source.File) []source.File { return format.FilterByName(files, isMetadata) }

// MetadataFormat returns the format of the named metadata file, or nil for any other file.
func MetadataFormat(name string) *format.Format { return metadataFormats()[path.Base(name)] }

// metadataBlock holds consecutive decoded rows of a metadata file.
type metadataBlock struct {
	file     source.File
	firstRow int // the index of the block's first row in the file
	columns  []format.Column
}

// openWithMetadata reads the metadata files in tables, and returns parts that yield their rows, with each path
// replaced by the file that it refers to.
func (d *folder) openWithMetadata(ctx context.Context, notes note.Sink, tables []source.File) ([]format.Part, error) {
	blocks := make([][]*metadataBlock, len(tables))
	err := parallel.For(ctx, len(tables), parallel.Requests, func(ctx context.Context, i int) (err error) {
		blocks[i], err = d.readMetadata(ctx, notes, tables[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	all := slices.Concat(blocks...)
	resolver, err := newPathResolver(notes, d.Set, all)
	if err != nil {
		return nil, err
	}
	if len(resolver.columns) == 0 && len(all) > 0 {
		table := MetadataFormat(tables[0].Name)
		hidesClips := len(samplesOf(d.Files)) > 1 && d.Choice.Check(note.Doubt{}) != nil
		hidesSamples := hidesClips || len(format.FilterByName(d.Files, format.IsCommonImage)) > 0
		if d.zipEntries != nil || path.Ext(tables[0].Name) != ".parquet" && hidesSamples {
			return nil, fmt.Errorf("metadata file %s has no usable column of file paths; list the %s files in a file_name column, "+
				"with paths relative to the metadata file, or open that file alone",
				tables[0].Name, cmp.Or(format.MainMediaType(d.Files), format.ImageMedia).Column)
		}
		warnAboutUnreadFiles(notes, d.Files, tables, "the metadata file "+tables[0].Name+" has no usable column of file paths; "+
			"list the files to read in a file_name column, and check that they all exist")
		plain := *d.Set
		plain.Files = tables
		return table.Open(ctx, notes, &plain)
	}
	if d.Mode.Whole.All {
		resolver.convertNestedColumns(all)
	}
	if d.Refs {
		resolver.useReferences(all)
	}
	var rows []sample
	d.columnAttrs = map[string]format.Column{}
	for _, m := range all {
		keys := slices.Clone(format.KeysOf(m.columns))
		for i, key := range keys {
			keys[i].Name = cmp.Or(resolver.columns[key.Name].name, key.Name)
		}
		d.keys = format.MergeKeys(d.keys, keys)
		for _, c := range m.columns {
			to := resolver.columns[c.Name]
			c.Name = cmp.Or(to.name, c.Name)
			if to.missing != nil {
				c.Fault = to.missing.Error()
			}
			d.mergeColumnAttrs(c, m.file.Name)
		}
		for row := range m.columns[0].Rows {
			if !resolver.skipped[metadataRow{m, row}] {
				rows = append(rows, resolver.newSample(m, row, d.FileNames))
			}
		}
	}
	var listed, unlisted []source.File
	for i, f := range d.Files {
		if resolver.isListed[i] {
			listed = append(listed, f)
		} else {
			unlisted = append(unlisted, f)
		}
	}
	err = d.checkPointers(ctx, listed)
	if err != nil {
		return nil, err
	}
	warnAboutUnreadFiles(notes, unlisted, tables, "a file is read only if it is listed in the metadata ("+
		format.SummarizeNames(tables[0].Name, len(tables))+")")
	return d.splitIntoParts(len(rows), func(i int) sample { return rows[i] }), nil
}

// mergeColumnAttrs merges the attributes of metadata column c, such as its class names and time unit, into
// d.columnAttrs. If they conflict with an earlier file's, it records an error for the column.
func (d *folder) mergeColumnAttrs(c format.Column, file string) {
	attrs := d.columnAttrs[c.Name]
	attrs.Index = attrs.Index || c.Index
	attrs.Spelling = max(attrs.Spelling, c.Spelling)
	attrs.Fault = cmp.Or(attrs.Fault, c.Fault)
	attrs.Note = cmp.Or(attrs.Note, c.Note)
	needsKind := c.Kind == ipcfile.Value || c.Kind == ipcfile.Bool && len(c.Shape) > 0
	if needsKind || c.Unit != 0 || c.Classes != nil {
		if attrs.Kind != "" && (attrs.Unit != c.Unit || !slices.Equal(attrs.Classes, c.Classes)) {
			attrs.Fault = fmt.Sprintf("%s: the class names or time unit of column %q do not match the other metadata files; "+
				"use the same type in all files", file, c.Name)
		}
		attrs.Kind = c.Kind
		attrs.Unit = c.Unit
		attrs.Classes = c.Classes
	}
	d.columnAttrs[c.Name] = attrs
}

// readMetadata reads a metadata file into memory.
func (d *folder) readMetadata(ctx context.Context, notes note.Sink, f source.File) (blocks []*metadataBlock, err error) {
	set := &format.Set{Files: []source.File{f}, Options: d.Options, Mode: d.Mode}
	set.Wanted = nil // read all columns, because the path columns are always needed
	if d.zipEntries != nil {
		dir, failed := os.MkdirTemp("", "shardfeed-*")
		if failed != nil {
			return nil, failed
		}
		defer func() {
			os.RemoveAll(dir)
			if err != nil {
				err = (&format.File{File: f}).Err(err)
			}
		}()
		if set.Files, err = d.extract(ctx, f, dir); err != nil {
			return nil, err
		}
	}
	parts, err := MetadataFormat(f.Name).Open(ctx, notes, set)
	rows := 0
	for len(parts) > 0 && err == nil {
		before, first := len(blocks), rows
		err = parts[0].Read(ctx, notes, func(columns []format.Column) error {
			columns = slices.Clone(columns)
			for i := range columns {
				c := &columns[i]
				c.Data = slices.Clone(c.Data)
				c.Offsets = slices.Clone(c.Offsets)
				c.Null = slices.Clone(c.Null)
				c.NullValues = slices.Clone(c.NullValues)
			}
			blocks, rows = append(blocks, &metadataBlock{f, rows, columns}), rows+columns[0].Rows
			return nil
		})
		if errors.Is(err, format.ErrAgain) {
			blocks = blocks[:before]
			rows = first
			err = nil
		} else {
			parts = parts[1:]
		}
	}
	return blocks, err
}

// warnAboutUnreadFiles warns about the files that are in allFiles but not in readFiles. The warning counts them by
// extension, and ends with advice, unless a more specific remedy applies. It ignores clutter.
func warnAboutUnreadFiles(notes note.Sink, allFiles, readFiles []source.File, advice string) {
	isRead, counts := map[string]bool{}, map[string]int{}
	for _, f := range readFiles {
		isRead[f.Name] = true
	}
	unread := source.Filter(allFiles, func(f *source.File) bool { return !isRead[f.Name] && !isClutter(f) })
	for _, f := range unread {
		counts[format.Ext(f.Name)]++
	}
	var list []string
	for _, ending := range slices.Sorted(maps.Keys(counts))[:min(len(counts), 10)] {
		list = append(list, fmt.Sprint(counts[ending], " ", ending))
	}
	if len(unread) > 0 {
		notes.Warnf("%s: some files were not read (%s); %s",
			format.SummarizeNames(unread[0].Name, len(unread)), strings.Join(list, ", "), cmp.Or(AdviceForUnread(unread, readFiles), advice))
	}
}
