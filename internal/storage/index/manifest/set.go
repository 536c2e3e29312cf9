package manifest

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Set caches manifests by directory, so that each is read only once.
type Set struct {
	FullDirs map[string]bool      // directories that are read in full, so every listed shard must exist
	ByDir    map[string]*Manifest // the value is nil for a directory without a manifest
}

// NewSet returns an empty Set.
func NewSet() Set { return Set{FullDirs: map[string]bool{}, ByDir: map[string]*Manifest{}} }

// ForFile returns the manifest in file's directory, or nil if there is none. If the manifest cannot be read, only the
// first call returns the error.
func (m Set) ForFile(file string) (*Manifest, error) {
	dir := slashpath.Dir(file)
	if index, ok := m.ByDir[dir]; ok {
		return index, nil
	}
	index, err := Read(dir)
	m.ByDir[dir] = index
	if path, ok := errors.AsType[*fs.PathError](err); ok && !errors.Is(err, fs.ErrNotExist) {
		return nil, &ipcfile.Error{File: path.Path, Batch: -1, Err: fault.MarkUnreadable(path.Err)}
	}
	return index, nil
}

// CheckComplete checks the manifests of m.FullDirs against names, the shard files that exist. It returns one error
// for each missing shard and each unreadable manifest.
func (m Set) CheckComplete(names []string) (errs []error) {
	byDir := map[string][]string{}
	for _, name := range names {
		byDir[slashpath.Dir(name)] = append(byDir[slashpath.Dir(name)], name)
	}
	for _, dir := range slices.Sorted(maps.Keys(m.FullDirs)) {
		files := byDir[dir]
		index, err := m.ForFile(files[0])
		if err != nil {
			errs = append(errs, err)
		}
		for _, file := range index.Missing(files) {
			errs = append(errs, &ipcfile.Error{
				File:  file,
				Batch: -1,
				Err:   fault.MarkUnreadable(fmt.Errorf("file is missing, but is listed in %s", index.Path())),
			})
		}
	}
	return errs
}
