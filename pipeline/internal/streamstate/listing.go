package streamstate

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards"
)

// listing is a fixed-size fingerprint of the names and sizes of a stream's files. A saved state contains it,
// so that a resumed run can tell which files were added, removed or resized.
//
// It is an invertible Bloom lookup table (Goodrich and Mitzenmacher, 2011). Each file is encoded as a record
// and hashed to three cells, and a cell is the XOR of its records. In the XOR of two listings, the common
// files cancel out. The remaining files can be recovered if there are fewer of them than about half the number
// of cells.
type listing struct {
	// Folder is the common directory of all files. Records contain names relative to it, so the data can be moved.
	Folder string   `json:"folder,omitempty"`
	Files  int      `json:"files"`
	Cells  [][]byte `json:"cells"`
}

// recordHead is the size of a record before the file name: a 4-byte checksum and the 8-byte file size.
const recordHead = 12

// record encodes a file as its checksum, size and name.
func record(f shards.StreamFile) []byte {
	checksum := sha256.Sum256(fmt.Appendf(nil, "%d %s", f.Bytes, f.Name))
	head := binary.BigEndian.AppendUint64(checksum[:4], uint64(f.Bytes))
	return append(head, f.Name...)
}

// cellsFor returns the number of cells per listing in a run with the given number of sources. A cell takes
// about 50 bytes. With many sources, a listing gets a single cell, which can still detect a change.
func cellsFor(sources int) int {
	const totalCells, minCells, maxCells = 96, 6, 36
	cells := min(maxCells, totalCells/sources)
	cells -= cells % 3 // the table has three equal parts
	if cells >= minCells {
		return cells
	}
	return 1
}

// toggle adds a file to the table, or removes it if it is present. The table is divided into three parts, and
// one byte of the file's checksum selects a cell in each.
func toggle(cells [][]byte, f shards.StreamFile) {
	r := record(f)
	parts := min(3, len(cells))
	size := len(cells) / parts
	for part, hash := range r[:parts] {
		i := part*size + int(hash)%size
		cells[i] = xor(cells[i], r)
	}
}

// xor returns the XOR of two cells, without zeros at its end.
func xor(a, b []byte) []byte {
	sum := make([]byte, max(len(a), len(b)))
	copy(sum, a)
	for i, x := range b {
		sum[i] ^= x
	}
	return bytes.TrimRight(sum, "\x00")
}

// newListing returns the fingerprint of the files, with the given number of cells.
func newListing(files []shards.StreamFile, cells int) *listing {
	l := &listing{Files: len(files), Cells: make([][]byte, cells)}
	for _, f := range files {
		toggle(l.Cells, f)
	}
	return l
}

// commonFolder returns the longest prefix of all names that ends with a slash, or "".
func commonFolder(files []shards.StreamFile) string {
	folder, _ := path.Split(files[0].Name)
	for _, f := range files {
		for !strings.HasPrefix(f.Name, folder) {
			folder, _ = path.Split(folder[:len(folder)-1])
		}
	}
	return folder
}

// within returns a copy of files with the names made relative to a directory.
func within(folder string, files []shards.StreamFile) []shards.StreamFile {
	files = slices.Clone(files)
	for i, f := range files {
		if name, ok := strings.CutPrefix(f.Name, folder); ok {
			files[i].Name = name
		} else {
			files[i].Name = strings.Repeat("../", strings.Count(folder, "/")) + f.Name
		}
	}
	return files
}

// folderOf returns the directory that the current file names must be made relative to, so that they can be
// compared with the listing. That is normally their common directory, which allows the data to be moved.
//
// But adding or removing files can change the common directory: if d/a/1 and d/b/2 were saved and the second is
// gone, it is d/a/ instead of d/. File 1 would then look new, so the saved Folder is used instead.
func (l *listing) folderOf(files []shards.StreamFile) string {
	common := commonFolder(files)
	inFolder := func(f shards.StreamFile) bool { return strings.HasPrefix(f.Name, l.Folder) }
	if !slices.ContainsFunc(files, inFolder) { // the data has moved
		return common
	}
	if d := l.compare(within(common, files)); len(d.others) == 0 { // relative to common, no file is new
		return common
	}
	return l.Folder
}

// has reports whether the listing has exactly these files.
func (l *listing) has(files []shards.StreamFile) bool {
	return l.Files == len(files) && slices.EqualFunc(l.Cells, newListing(files, len(l.Cells)).Cells, bytes.Equal)
}

// difference describes how the current files differ from a listing.
type difference struct {
	removed []shards.StreamFile
	resized []resizedFile
	others  []string // descriptions of new files, and of changes that could not be decoded
}

// resizedFile is a file whose size has changed.
type resizedFile struct {
	name      string
	then, now int64
}

func (f resizedFile) String() string {
	return fmt.Sprintf("file %s changed size from %d to %d bytes", f.name, f.then, f.now)
}

// compare returns how files differs from the listing.
func (l *listing) compare(files []shards.StreamFile) (d difference) {
	// Appended files are recognized directly, since there may be too many to decode.
	if l.Files < len(files) && l.has(files[:l.Files]) {
		return difference{others: []string{fmt.Sprintf("new files were added, starting with %s", files[l.Files].Name)}}
	}
	cells := newListing(files, len(l.Cells)).Cells
	for i := range cells {
		cells[i] = xor(cells[i], l.Cells[i])
	}
	var added []shards.StreamFile
	differing := peel(cells) // also removes these files from cells
	for _, f := range differing {
		if slices.Contains(files, f) {
			added = append(added, f)
		} else {
			d.removed = append(d.removed, f)
		}
	}
	countsMatch := len(files)-len(added)+len(d.removed) == l.Files
	hasUndecodedCells := slices.ContainsFunc(cells, func(cell []byte) bool { return len(cell) > 0 })
	for _, f := range added {
		d.add(f)
	}
	if !countsMatch || hasUndecodedCells {
		d.others = append(d.others, fmt.Sprintf("too many files have changed to list them all (the state was saved "+
			"with %d files, and there are now %d)", l.Files, len(files)))
	}
	return d
}

// peel decodes the difference of two listings. As long as some cell has the record of a single
// file, it removes that file from all its cells. It returns the removed files, sorted by name.
func peel(cells [][]byte) (files []shards.StreamFile) {
	for i := 0; i < len(cells) && len(files) < len(cells); i++ {
		if len(cells[i]) <= recordHead {
			continue
		}
		f := shards.StreamFile{Name: string(cells[i][recordHead:]), Bytes: int64(binary.BigEndian.Uint64(cells[i][4:]))}
		if bytes.Equal(record(f), cells[i]) { // the checksum matches, so the cell has a single record
			toggle(cells, f)
			files = append(files, f)
			i = -1 // start over, because earlier cells may now have a single record
		}
	}
	slices.SortFunc(files, func(a, b shards.StreamFile) int { return strings.Compare(a.Name, b.Name) })
	return files
}

// add records a file that is not in the listing. If a removed file has the same name, it was resized instead.
func (d *difference) add(f shards.StreamFile) {
	i := slices.IndexFunc(d.removed, func(old shards.StreamFile) bool { return old.Name == f.Name })
	if i < 0 {
		d.others = append(d.others, f.Name+" is new")
		return
	}
	d.resized = append(d.resized, resizedFile{f.Name, d.removed[i].Bytes, f.Bytes})
	d.removed = slices.Delete(d.removed, i, i+1)
}

// String lists the changes.
func (d difference) String() string {
	var all []string
	for _, f := range d.removed {
		all = append(all, f.Name+" is missing")
	}
	for _, f := range d.resized {
		all = append(all, f.String())
	}
	return strings.Join(append(all, d.others...), "; ")
}

// withRemoved returns some files with the removed ones inserted in the order of their names.
func (d difference) withRemoved(files []shards.StreamFile) []shards.StreamFile {
	files = slices.Clone(files)
	for _, gone := range d.removed {
		i := slices.IndexFunc(files, func(f shards.StreamFile) bool { return f.Name > gone.Name })
		if i < 0 {
			i = len(files)
		}
		files = slices.Insert(files, i, gone)
	}
	return files
}
