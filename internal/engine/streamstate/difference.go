package streamstate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file compares the current files of a stream with the saved digest of their names and sizes. A digest is a table
// of cells. In the XOR of two digests, the common files cancel out, and a few differing files can be decoded: see
// digest.go.

// fileListDiff describes how a stream's current files differ from those recorded in a checkpoint.
type fileListDiff struct {
	removed     []storage.StreamFile
	resized     []resizedFile
	unsupported []string // describes the changes that prevent a resume: new files, or too many changes to decode
}

// resizedFile is a file whose size has changed.
type resizedFile struct {
	name             string
	oldSize, newSize int64
}

func (f resizedFile) String() string {
	return fmt.Sprintf("file %s changed size from %d to %d bytes", f.name, f.oldSize, f.newSize)
}

// compare returns the differences between files and the file list from which the digest was computed.
func (saved *fileListDigest) compare(files []storage.StreamFile) (d fileListDiff) {
	// Appended files are recognized directly, since there may be too many to decode.
	if saved.Files < len(files) && saved.matches(files[:saved.Files]) {
		return fileListDiff{unsupported: []string{fmt.Sprintf("new files were added, starting with %s", files[saved.Files].Name)}}
	}
	cells := newFileListDigest(files, len(saved.Cells)).Cells
	for i := range cells {
		cells[i] = xor(cells[i], saved.Cells[i])
	}
	// Each differing file is either current but not saved, or the reverse. A resized file appears once as each.
	var added []storage.StreamFile
	differing := decodeFiles(cells) // decodes as many files as it can, and removes them from cells
	for _, f := range differing {
		if slices.Contains(files, f) {
			added = append(added, f)
		} else {
			d.removed = append(d.removed, f)
		}
	}
	// If all changes were decoded, undoing them gives the saved number of files. Count now, since d.add alters
	// d.removed.
	countsMatch := len(files)-len(added)+len(d.removed) == saved.Files
	hasUndecodedCells := slices.ContainsFunc(cells, func(cell []byte) bool { return len(cell) > 0 })
	for _, f := range added {
		d.add(f)
	}
	if !countsMatch || hasUndecodedCells {
		d.unsupported = append(d.unsupported, fmt.Sprintf("too many files have changed to list them all (the state was saved "+
			"with %d files, and there are now %d)", saved.Files, len(files)))
	}
	return d
}

// add records a current file f that does not match any saved file. If d.removed contains a file with the same name, f
// is recorded as resized; otherwise it is recorded as new.
func (d *fileListDiff) add(f storage.StreamFile) {
	i := slices.IndexFunc(d.removed, func(old storage.StreamFile) bool { return old.Name == f.Name })
	if i < 0 {
		d.unsupported = append(d.unsupported, f.Name+" is new")
		return
	}
	d.resized = append(d.resized, resizedFile{f.Name, d.removed[i].Bytes, f.Bytes})
	d.removed = slices.Delete(d.removed, i, i+1)
}

// String returns a semicolon-separated description of the changes, for use in messages.
func (d fileListDiff) String() string {
	var all []string
	for _, f := range d.removed {
		all = append(all, f.Name+" is missing")
	}
	for _, f := range d.resized {
		all = append(all, f.String())
	}
	return strings.Join(append(all, d.unsupported...), "; ")
}

// restoreRemoved returns a copy of files with the entries of d.removed reinserted in name order.
func (d fileListDiff) restoreRemoved(files []storage.StreamFile) []storage.StreamFile {
	files = slices.Clone(files)
	for _, gone := range d.removed {
		i := slices.IndexFunc(files, func(f storage.StreamFile) bool { return f.Name > gone.Name })
		if i < 0 {
			i = len(files)
		}
		files = slices.Insert(files, i, gone)
	}
	return files
}
