// Package discover finds the files of a data set, their format and their splits.
package discover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Found is the files of a data set.
type Found struct {
	Files []source.File
	// Shards has the files with the rows, in order, if all are local Arrow files.
	// Otherwise it is nil.
	Shards   []string
	Indexes  manifest.Set
	Unlisted []Unlisted
}

// Find lists the files of a data set.
func Find(ctx context.Context, name string) (*Found, error) {
	if name == "" {
		return nil, errors.New("shards: no path: name a data set")
	}
	files, err := source.List(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	found := &Found{Indexes: manifest.NewSet()}
	if files, err = found.listed(ctx, name, files); err != nil {
		return nil, err
	}
	found.Files = files
	var roots, names []string
	below := map[string][]source.File{}
	for _, f := range files {
		if below[f.Root] == nil {
			roots = append(roots, f.Root)
		}
		below[f.Root] = append(below[f.Root], f)
	}
	if partitioned(files) {
		return found, nil
	}
	for _, root := range roots {
		if filepath.Base(root) == manifest.Name && len(roots) > 1 {
			continue // it isn't data, but a pattern such as train/* matches it
		}
		more, err := found.shardsIn(ctx, below[root])
		if more == nil || err != nil {
			return found, err
		}
		names = append(names, more...)
	}
	found.Shards = names
	return found, nil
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

// shardsIn returns the Arrow files among files with the same Root, or nil if there are none.
func (d *Found) shardsIn(ctx context.Context, files []source.File) (names []string, err error) {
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
	if d.Indexes.ByDir[root] == nil {
		if names, err = savedByDatasets(root); names != nil || err != nil {
			return names, err
		}
	}
	for _, f := range files {
		if strings.HasSuffix(f.Name, ".arrow") {
			names = append(names, f.Name)
			d.Indexes.Whole[filepath.Dir(f.Name)] = true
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
