package discover

// This file contains the rules that depend on the values in a table's columns split and file_name.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findText returns a text that match accepts in the given columns of tables, or "" if it finds none. key identifies match in
// the cache. If tables has no format, it consists of metadata files. It ignores errors, which reading the rows reports.
func (s *search) findText(ctx context.Context, tables Found, columns format.Wanted, key string, match func(string) bool) string {
	const maxFiles, maxStreamedRows = 64, 1 << 20
	files, opts := make([]source.File, min(len(tables.Files), maxFiles)), tables.Card.Apply(s.Format)
	for i := range files {
		files[i] = tables.Files[i*(len(tables.Files)-1)/max(1, len(files)-1)]
	}
	opts.Wanted, opts.Types, opts.Hashes = columns, nil, nil
	limit := math.MaxInt
	if s.Streaming { // a stream must start without reading all files
		limit = maxStreamedRows
	}
	found, _ := source.CachedForFiles(ctx, fmt.Sprint("text", key, opts, limit), files, func() ([]byte, error) {
		text, err := cmp.Or(tables.Format, folder.MetadataFormat(files[0].Name)).FindText(ctx, files, opts, limit, match)
		return []byte(text), err
	})
	return string(found)
}

// checkSplitColumn returns an error if Options.Split selects all rows of d only because nothing defines a split, although a
// column named split holds out some of them. f and c are the format and the config of d.
func (s *search) checkSplitColumn(ctx context.Context, d *Found, f *format.Format, c config, splits splitFiles) error {
	if c.splits != nil || len(splits) > 1 || keywords[s.Split] != "train" {
		return nil
	}
	tables := Found{Format: f, Files: d.Files, Card: d.Card}
	if !f.IsTable() {
		tables = Found{Files: folder.MetadataFiles(d.Files)}
	}
	lacksKeyword := func(file source.File) bool { return !splitname.Has(path.Base(s.base)+"/"+s.relPath(file), "train") }
	if len(tables.Files) == 0 || !slices.ContainsFunc(f.RowFiles(d.Files), lacksKeyword) {
		return nil
	}
	isHeldOut := func(text string) bool { return text != "train" && hasHeldOutWord(text) }
	if text := s.findText(ctx, tables, format.Wanted{"SPLIT", "Split", "split"}, "held out", isHeldOut); text != "" {
		return fault.Optionf("shards: %s: the split %q would include the rows that have %q in the column split, because only file names "+
			"and dataset cards define splits; %s", s.path, s.Split, text, splitColumnAdvice)
	}
	return nil
}

const splitColumnAdvice = "omit Options.Split, and select the rows by that column"

// doubtOutsidePaths records a doubt if d is a metadata file that is read as a plain table, because the samples that it lists
// are not below its directory.
func (s *search) doubtOutsidePaths(ctx context.Context, d *Found) {
	if tables := (Found{Files: folder.MetadataFiles(d.Files)}); tables.Files != nil {
		if name := s.findText(ctx, tables, format.Wanted{format.FileName}, "outside", folder.IsOutside); name != "" {
			s.doubt(note.Doubt{Cause: fmt.Sprintf("%s: the rows would contain paths such as %q, not files", s.path, name), Advice: folder.OutsideAdvice})
		}
	}
}

// addSharedMetadata returns the selected samples with the metadata files that list some of them, if those belong to no
// split. It then also sets d.OtherSamples. config contains the files of all splits.
func (s *search) addSharedMetadata(ctx context.Context, d *Found, selected, config []source.File, splits splitFiles) []source.File {
	if len(splits) < 2 || !folder.HasMetadata(config) || folder.HasMetadata(selected) {
		return selected
	}
	unassigned, isSelected := filelist.Subtract(config, source.Sorted(splits.concat(splits.names()))), filelist.AddNames(nil, selected)
	names, added := slices.Sorted(maps.Keys(isSelected)), []source.File(nil)
	for _, table := range folder.MetadataFiles(unassigned) {
		dir, _ := path.Split(table.Name)
		var unlisted []string
		isUsed := false
		for _, split := range splits.names() {
			switch files := splits[split]; {
			case !isSelected[files[0].Name]:
			case s.listsAnyOf(ctx, table, files):
				isUsed = true
			case filelist.WithPrefix(files, dir) != nil:
				unlisted = append(unlisted, split)
			}
		}
		if !isUsed {
			continue
		} else if unlisted != nil {
			s.doubt(note.Doubt{
				Cause:  fmt.Sprintf("%s lists no sample of the splits %q, so they would have no rows", table.Name, unlisted),
				Advice: "open each split separately",
			})
		}
		added = append(added, table)
		for _, other := range format.FilterByName(filelist.ExcludeNames(filelist.WithPrefix(config, dir), isSelected), format.IsMediaFile) {
			prefix, isWhole := distinctPrefix(other.Name, names)
			if isWhole && prefix != other.Name {
				prefix += "/"
			}
			d.OtherSamples = append(d.OtherSamples, norm.NFC.String(strings.TrimPrefix(prefix, dir)))
		}
	}
	if added == nil {
		return selected
	}
	d.OtherSamples = slices.Compact(slices.Sorted(slices.Values(d.OtherSamples)))
	s.Notes.Correct(correction.SplitMetadata)
	return source.Sorted(slices.Concat(selected, added, format.FilterByName(unassigned, format.IsMediaFile))) // the latter may be masks
}

// listsAnyOf reports whether the metadata file table has a row for one of the media files among files.
func (s *search) listsAnyOf(ctx context.Context, table source.File, files []source.File) bool {
	dir, _ := path.Split(table.Name)
	names := filelist.AddNames(nil, files)
	isListed := func(name string) bool { return names[dir+folder.CleanPath(name)] && format.IsMediaFile(name) }
	return s.findText(ctx, Found{Files: []source.File{table}}, format.Wanted{format.FileName}, strings.Join(namesOf(files), "\n"), isListed) != ""
}
