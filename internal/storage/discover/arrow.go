package discover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findShards sets d.Shards if the dataset consists of local Arrow files that can be memory-mapped. allSelected is
// false if d.Files was filtered by a split or config.
func (d *Found) findShards(ctx context.Context, allSelected bool) error {
	mayBeShard := func(f source.File) bool {
		return f.Root == f.Name || strings.HasSuffix(f.Name, ".arrow") || strings.HasSuffix(f.Name, "state.json")
	}
	if !slices.ContainsFunc(d.Files, mayBeShard) || d.Files[0].IsMember() || isHivePartitioned(d.Files) {
		return nil
	}
	// Check for pointers here, because local shards and their manifests are opened without package source.
	mapped := source.Filter(d.Files, func(f *source.File) bool {
		return !source.IsRemote(f.Name) && (strings.HasSuffix(f.Name, ".arrow") || filepath.Base(f.Name) == manifest.Name)
	})
	err := source.CheckForPointers(ctx, mapped)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	savedDirs := map[string]bool{} // directories written by Dataset.save_to_disk
	for _, f := range d.Files {
		if !allSelected && filepath.Base(f.Name) == "state.json" && !source.IsRemote(f.Name) {
			savedDirs[slashpath.Dir(f.Name)] = true
		}
	}
	var roots, names []string
	byRoot := map[string][]source.File{}
	for _, f := range d.Files {
		if len(savedDirs) > 0 && savedDirs[slashpath.Dir(f.Name)] {
			f.Root = slashpath.Dir(f.Name)
		} else if len(savedDirs) > 0 && !isData(f) {
			continue
		}
		if byRoot[f.Root] == nil {
			roots = append(roots, f.Root)
		}
		byRoot[f.Root] = append(byRoot[f.Root], f)
	}
	for _, root := range roots {
		if filepath.Base(root) == manifest.Name && len(roots) > 1 {
			continue // a pattern such as train/* also matches the manifest, which is not data
		}
		more, err := d.localArrowFiles(ctx, byRoot[root], allSelected, savedDirs)
		if more == nil || err != nil {
			return err
		}
		names = append(names, more...)
	}
	d.Shards = names
	return nil
}

// isHivePartitioned reports whether files are in Hive partition directories, such as year=2026. The partition column
// is not stored in the files, so they must be decoded instead of memory-mapped. A single partition directory that is
// opened directly does not count.
func isHivePartitioned(files []source.File) bool {
	first := ""
	for _, f := range files {
		if strings.Contains(path.Dir(f.Below()), "=") {
			return true
		}
		if dir := path.Dir(f.Name); strings.Contains(path.Base(dir), "=") {
			if first != "" && dir != first {
				return true
			}
			first = dir
		}
	}
	return false
}

// localArrowFiles returns the names of the local Arrow files in files, which must all have the same Root, or nil if
// there are none. allSelected is false if a split or config filtered the files. savedDirs is the set of directories
// written by Hugging Face's Dataset.save_to_disk.
func (d *Found) localArrowFiles(ctx context.Context, files []source.File, allSelected bool, savedDirs map[string]bool) (names []string, err error) {
	root := files[0].Root
	switch {
	case source.IsRemote(root):
		return nil, nil
	case root == files[0].Name:
		is, err := isArrow(ctx, files[0])
		if !is || err != nil {
			return nil, err
		}
		return []string{root}, nil
	}
	if d.Manifests.ByDir[root] == nil && (allSelected || savedDirs[root]) {
		if names, err = listHuggingFaceShards(root); names != nil || err != nil {
			return names, err
		}
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".arrow") && (allSelected || !format.IsAuxiliary(f.Name)) {
			names = append(names, f.Name)
			d.Manifests.FullDirs[slashpath.Dir(f.Name)] = true
		}
	}
	if len(names) < len(files) && names != nil && d.Manifests.ByDir[root] == nil { // the non-Arrow files may also contain rows
		if _, _, err = all.Find(ctx, files, false); errors.Is(err, all.ErrUnknown) {
			err = nil // opening the shards produces a more specific error
		} else if err != nil {
			err = fmt.Errorf("shards: %w", err)
		}
	}
	return names, err
}

// isArrow reports whether the local file f has the Arrow extension or magic bytes. It does not validate the file.
func isArrow(ctx context.Context, f source.File) (bool, error) {
	if strings.HasSuffix(f.Name, ".arrow") {
		return true, nil
	}
	head := make([]byte, 6)
	r, err := source.Open(source.WithPeeking(ctx), f)
	if err == nil {
		defer r.Close()
		_, err = r.ReadAt(head, 0)
	}
	if err != nil && err != io.EOF && !errors.Is(err, source.ErrPointer) { // format detection reports pointers later
		return false, fmt.Errorf("shards: %w", err)
	}
	return ipcfile.HasMagic(head), nil
}
