package shards

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// find lists the files of a data set. If all are Arrow files of this machine, names has those
// with the rows, in order. Otherwise it is nil.
func find(ctx context.Context, name string) (files []source.File, names []string, known manifests, err error) {
	known = manifests{read: map[string]*manifest.Manifest{}, whole: map[string]bool{}}
	if name == "" {
		return nil, nil, known, errors.New("shards: no path: name a data set")
	}
	if files, err = source.List(ctx, name); err != nil {
		return nil, nil, known, fmt.Errorf("shards: %w", err)
	}
	if files, err = known.listed(ctx, name, files); err != nil {
		return nil, nil, known, err
	}
	var roots []string
	below := map[string][]source.File{}
	for _, f := range files {
		if below[f.Root] == nil {
			roots = append(roots, f.Root)
		}
		below[f.Root] = append(below[f.Root], f)
	}
	if partitioned(files) {
		return files, nil, known, nil
	}
	for _, root := range roots {
		if filepath.Base(root) == manifest.Name && len(roots) > 1 {
			continue // it isn't data, but a pattern such as train/* matches it
		}
		more, err := known.shardsIn(ctx, below[root])
		if more == nil || err != nil {
			return files, nil, known, err
		}
		names = append(names, more...)
	}
	return files, names, known, nil
}

// partitioned reports whether directories such as year=2026 have values of a column. They
// aren't in the files, so these must be decoded. A single directory is read as it lies.
func partitioned(files []source.File) bool {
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

// manifests reads the index.json files beside shards, each one once.
type manifests struct {
	whole map[string]bool               // directories of which all shards are read
	read  map[string]*manifest.Manifest // by directory; nil if there is none
	// originals are the files that decoded shards may refer to, by the shards' directory.
	originals map[string]source.File
	unlisted  []unlisted
}

// shardsIn returns the Arrow files among files with the same Root, or nil if there are none.
func (m manifests) shardsIn(ctx context.Context, files []source.File) (names []string, err error) {
	root := files[0].Root
	switch {
	case source.IsRemote(root):
		return nil, nil
	case root == files[0].Name:
		is, err := isArrow(root)
		if !is || err != nil {
			return nil, err
		}
		return []string{root}, nil
	}
	if m.read[root] == nil {
		if names, err = savedByDatasets(root); names != nil || err != nil {
			return names, err
		}
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".arrow") {
			names = append(names, f.Name)
			m.whole[filepath.Dir(f.Name)] = true
		}
	}
	if len(names) < len(files) && names != nil { // the others may have rows, too
		if _, _, err = format.Find(ctx, files, false); errors.Is(err, format.ErrUnknown) {
			err = nil // opening the shards says more
		} else if err != nil {
			err = fmt.Errorf("shards: %w", err)
		}
	}
	return names, err
}

// isArrow reports whether a file of this machine is an Arrow file, which can be damaged.
func isArrow(name string) (bool, error) {
	if strings.HasSuffix(name, ".arrow") {
		return true, nil
	}
	f, err := os.Open(name)
	if err != nil {
		return false, fmt.Errorf("shards: %w", err)
	}
	defer f.Close()
	head := make([]byte, 6)
	n, err := io.ReadFull(f, head)
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = nil
	}
	return ipcfile.Is(head[:n]), err
}

// beside returns the manifest in the file's directory, or nil if there is none. If
// the manifest can't be read, only the first call returns the error.
func (m manifests) beside(file string) (*manifest.Manifest, error) {
	dir := filepath.Dir(file)
	if index, ok := m.read[dir]; ok {
		return index, nil
	}
	index, err := manifest.Read(dir)
	m.read[dir] = index
	if path, ok := errors.AsType[*fs.PathError](err); ok && !errors.Is(err, fs.ErrNotExist) {
		return nil, &ipcfile.Error{File: path.Path, Batch: -1, Err: path.Err}
	}
	return index, nil
}

// missing returns an error for each shard that a directory should have and hasn't, or the
// error of reading its manifest.
func (m manifests) missing(names []string) (errs []error) {
	for _, dir := range slices.Sorted(maps.Keys(m.whole)) {
		files := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return filepath.Dir(name) != dir })
		index, err := m.beside(files[0])
		if err != nil {
			errs = append(errs, err)
		}
		for _, file := range index.Missing(files) {
			errs = append(errs, &ipcfile.Error{File: file, Batch: -1, Err: fmt.Errorf("it is missing: %s lists it", index.Path())})
		}
	}
	return errs
}
