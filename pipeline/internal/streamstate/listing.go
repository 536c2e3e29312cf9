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

// listing is a fingerprint of the names and sizes of any number of files. It is an invertible
// Bloom table (Goodrich and Mitzenmacher, 2011): each file belongs to three cells, and a cell is the
// XOR of the records of its files. The difference of two listings names the files that only one of
// them has, even those that are gone, if they are fewer than about half the cells.
type listing struct {
	// Folder is the one that all files had in common. Records have the names without it, so that a
	// run may name the same files from another root.
	Folder string   `json:"folder,omitempty"`
	Files  int      `json:"files"`
	Cells  [][]byte `json:"cells"`
}

// A record has a checksum in 4 bytes, the size in 8, and then the name.
const recordHead = 12

func record(f shards.StreamFile) []byte {
	checksum := sha256.Sum256(fmt.Appendf(nil, "%d %s", f.Bytes, f.Name))
	head := binary.BigEndian.AppendUint64(checksum[:4], uint64(f.Bytes))
	return append(head, f.Name...)
}

// cellsFor returns the number of cells for one of so many sources. A cell takes about 50 bytes.
func cellsFor(sources int) int {
	if cells := min(36, 96/sources/3*3); cells >= 6 {
		return cells
	}
	return 1
}

// toggle adds a file to some cells, or removes it.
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

// within returns some files with names that are relative to a folder.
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

// folderOf returns the prefix of the present names that corresponds to the listing's Folder. It
// differs from Folder if the files are now named from another root.
func (l *listing) folderOf(files []shards.StreamFile) string {
	common := commonFolder(files)
	inFolder := func(f shards.StreamFile) bool { return strings.HasPrefix(f.Name, l.Folder) }
	if !slices.ContainsFunc(files, inFolder) || len(l.compare(within(common, files)).others) == 0 {
		return common
	}
	return l.Folder
}

// has reports whether the listing has exactly these files.
func (l *listing) has(files []shards.StreamFile) bool {
	return l.Files == len(files) && slices.EqualFunc(l.Cells, newListing(files, len(l.Cells)).Cells, bytes.Equal)
}

// difference is how some files differ from a listing, as far as that can be told.
type difference struct {
	removed []shards.StreamFile
	resized []resizedFile
	others  []string // a clause for each other change
}

// resizedFile is a file that has another number of bytes.
type resizedFile struct {
	name      string
	then, now int64
}

func (f resizedFile) String() string {
	return fmt.Sprintf("file %s changed size from %d to %d bytes", f.name, f.then, f.now)
}

func (l *listing) compare(files []shards.StreamFile) (d difference) {
	if l.Files < len(files) && l.has(files[:l.Files]) {
		return difference{others: []string{fmt.Sprintf("new files were added, starting with %s", files[l.Files].Name)}}
	}
	cells := newListing(files, len(l.Cells)).Cells
	for i := range cells {
		cells[i] = xor(cells[i], l.Cells[i])
	}
	var added []shards.StreamFile
	for _, f := range peel(cells) {
		if slices.Contains(files, f) {
			added = append(added, f)
		} else {
			d.removed = append(d.removed, f)
		}
	}
	explained := len(files)-len(added)+len(d.removed) == l.Files && !slices.ContainsFunc(cells, func(cell []byte) bool { return len(cell) > 0 })
	for _, f := range added {
		d.add(f)
	}
	if !explained {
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
		if bytes.Equal(record(f), cells[i]) {
			toggle(cells, f)
			files = append(files, f)
			i = -1 // earlier cells may have a single file now
		}
	}
	slices.SortFunc(files, func(a, b shards.StreamFile) int { return strings.Compare(a.Name, b.Name) })
	return files
}

// add notes a file that the listing doesn't have. It may be a removed one with another size.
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
