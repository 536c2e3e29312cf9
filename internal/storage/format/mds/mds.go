package mds

import (
	"bytes"
	"context"
	"path"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version is the version of this reader's output. See format.Format.Version.
const Version = 0 + json.Version

// Format is MosaicML's MDS format, in which index.json lists the shards and their columns. A bytes column is read as
// images if its first value is an image.
var Format = &format.Format{
	Name:          "mds",
	Version:       Version,
	Suffixes:      []string{"index.json", ".mds", ".mds.zstd"},
	Sniff:         func(head []byte) bool { return bytes.Contains(head, []byte(`"column_encodings"`)) },
	Open:          open,
	HasManifest:   true,
	HasRows:       func(name string) bool { return !isIndex(name) },
	ReadsSiblings: true,
	JSON:          format.Always,
	OnlyJSONNests: true,
}

func open(ctx context.Context, notes note.Sink, set *format.Set) (parts []format.Part, err error) {
	indexes, err := readIndexes(ctx, set)
	if err != nil {
		return nil, err
	}
	byName, listed := map[string]source.File{}, map[string]bool{}
	for _, f := range slices.Backward(set.Files) {
		byName[f.Name] = f
	}
	nth := 0 // the number of non-empty indexes seen so far
	for _, f := range set.Files {
		index, shards := &format.File{File: f}, indexes[f.Name]
		dir, _ := path.Split(f.Name)
		var first []format.Column
		for _, s := range shards {
			listed[dir+s.Raw.Name], listed[dir+s.Zip.Name] = true, true
			s.mode = set.Mode
			if s.file, err = s.findFile(ctx, index, byName); err != nil {
				return nil, err
			}
			if first == nil && s.Samples > 0 {
				if first, err = columnsForIndex(ctx, notes, set, nth, s); err != nil {
					return nil, err
				}
				nth++
			}
			for i := range s.columns {
				s.columns[i].isImage = slices.ContainsFunc(first, func(c format.Column) bool { return c.Name == s.columns[i].name && c.Kind == ipcfile.Image })
			}
			p := format.Part{Name: s.file.Name, Rows: s.Samples, Bytes: s.Raw.Bytes, Read: s.read}
			if !slices.ContainsFunc(s.columns, column.hasDynamicType) {
				p.Columns = first
			}
			parts = append(parts, p)
		}
	}
	if unlisted := format.FilterByName(set.Files, func(name string) bool { return !listed[name] && !isIndex(name) }); unlisted != nil {
		notes.Warn(format.SummarizeNames(unlisted[0].Name, len(unlisted)) + ": skipping files that are not listed in the " +
			"MDS dataset's top-level index.json; to include shards from subdirectories, merge their index.json files into it")
	}
	return parts, nil
}

// columnsForIndex returns the columns of the nth non-empty index.json, inferred from the first row of shard. If
// s.Shared already lists the image columns, it returns only those, without reading the shard.
func columnsForIndex(ctx context.Context, notes note.Sink, s *format.Set, nth int, shard *shard) ([]format.Column, error) {
	if s.Shared != nil && nth < len(s.Shared.MDSImages) {
		columns := []format.Column{}
		for _, name := range s.Shared.MDSImages[nth] {
			columns = append(columns, format.BytesColumn(name, format.ImageMedia.Kind))
		}
		return columns, nil
	}
	columns, err := shard.inferColumns(ctx, notes)
	if s.Learned != nil {
		names := []string{}
		for _, c := range columns {
			if c.Kind == format.ImageMedia.Kind {
				names = append(names, c.Name)
			}
		}
		s.Learned.MDSImages = append(s.Learned.MDSImages, names)
	}
	return columns, err
}
