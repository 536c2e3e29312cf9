package discover

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// addMissingShards inserts a placeholder into d for each shard that is listed in a manifest but does not exist, so
// that the remaining rows keep their indices. It returns an error if the number of missing rows (for a stream,
// missing files) exceeds Options.SkipBad.
func (s *search) addMissingShards(d *Found) error {
	if !s.Reading || len(d.Manifests.ByDir) == 0 {
		return nil
	}
	listed := map[string][]string{}
	for _, f := range s.files {
		dir := slashpath.Dir(f.Name)
		listed[dir] = append(listed[dir], f.Name)
	}
	var lost []source.File
	rows := 0
	for _, f := range d.Files {
		dir := slashpath.Dir(f.Name)
		index, names := d.Manifests.ByDir[dir], listed[dir]
		if names == nil || f.Root == f.Name {
			continue
		}
		delete(listed, dir)
		for _, name := range index.Missing(names) {
			shard := index.Find(name)
			lost = append(lost, source.NewPlaceholder(f, shard.Name, shard.Bytes))
			rows += shard.Rows
		}
	}
	if lost == nil {
		return nil
	}
	if s.Streaming && s.SkipBad < len(lost) {
		advice := fmt.Sprintf("restore it, or set Options.SkipBad to %d or more to skip missing files", len(lost))
		return missingShardError(lost[0].Name, d.Manifests.ByDir[slashpath.Dir(lost[0].Name)], advice)
	}
	if !s.Streaming && s.SkipBad < max(1, rows) {
		advice := fmt.Sprintf("restore it, or set Options.SkipBad to %d or more to replace the missing rows with other "+
			"rows during training", max(1, rows))
		return missingShardError(lost[0].Name, d.Manifests.ByDir[slashpath.Dir(lost[0].Name)], advice)
	}
	for _, f := range lost {
		d.Files = slices.Insert(slices.Clip(d.Files), insertionIndex(f.Name, len(d.Files), func(i int) string { return d.Files[i].Name }), f)
		if d.Shards != nil {
			d.Shards = slices.Insert(d.Shards, insertionIndex(f.Name, len(d.Shards), func(i int) string { return d.Shards[i] }), f.Name)
		}
	}
	return nil
}

// insertionIndex returns the index at which to insert name into a list of n paths, so that the paths in name's
// directory stay sorted. nameAt returns the i-th path.
func insertionIndex(name string, n int, nameAt func(i int) string) (position int) {
	dir := slashpath.Dir(name)
	for i := range n {
		if slashpath.Dir(nameAt(i)) != dir {
			continue
		}
		if nameAt(i) > name {
			return i
		}
		position = i + 1
	}
	return position
}

// missingShardError returns the error for a shard file that is listed in the manifest m but does not exist.
func missingShardError(name string, m *manifest.Manifest, advice string) error {
	dir, _ := filepath.Split(name)
	err := fmt.Errorf("file is missing, but is listed in %s; %s; to read the dataset without the missing file, open '%s*.arrow'",
		m.Path(), advice, dir)
	return fault.MarkUnreadable(&ipcfile.Error{File: name, Batch: -1, Err: err})
}
