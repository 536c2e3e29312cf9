package streamstate

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards"
)

// listing stands for the names and sizes of any number of files, in a few hundred bytes. Each file
// belongs to a cell, which is the XOR of the records of its files. If one file of a cell was added,
// removed or resized, the difference of the cells tells which, even if it is gone.
type listing struct {
	// Folder is the one that all files had in common. Records have the names without it, so that a
	// run may name the same files from another root.
	Folder string   `json:"folder,omitempty"`
	Files  int      `json:"files"`
	Cells  [][]byte `json:"cells"`
}

// A record has a checksum in 4 bytes, the size in 8, and then the name.
const recordHead = 12

func checksum(f shards.StreamFile) uint32 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", f.Bytes, f.Name)) // a CRC would cancel out in a XOR
	return binary.BigEndian.Uint32(sum[:])
}

func record(f shards.StreamFile) []byte {
	head := binary.BigEndian.AppendUint32(nil, checksum(f))
	return append(binary.BigEndian.AppendUint64(head, uint64(f.Bytes)), f.Name...)
}

func cellOf(name string, cells int) int { return int(crc32.ChecksumIEEE([]byte(name)) % uint32(cells)) }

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
		i := cellOf(f.Name, cells)
		l.Cells[i] = xor(l.Cells[i], record(f))
	}
	return l
}

// commonFolder returns the start that the names of all files have, up to a slash.
func commonFolder(files []shards.StreamFile) string {
	folder, _ := path.Split(files[0].Name)
	for _, f := range files {
		for !strings.HasPrefix(f.Name, folder) {
			folder, _ = path.Split(folder[:len(folder)-1])
		}
	}
	return folder
}

// within returns some files with their names from a folder on.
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

// folderOf returns the folder among some files that stands for the listing's.
func (l *listing) folderOf(files []shards.StreamFile) string {
	common := commonFolder(files)
	inFolder := func(f shards.StreamFile) bool { return strings.HasPrefix(f.Name, l.Folder) }
	if !slices.ContainsFunc(files, inFolder) || len(l.compare(within(common, files)).others) == 0 {
		return common
	}
	return l.Folder
}

// has reports whether the listing is that of some files.
func (l *listing) has(files []shards.StreamFile) bool {
	return l.Files == len(files) && slices.EqualFunc(l.Cells, newListing(files, len(l.Cells)).Cells, bytes.Equal)
}

// difference is how some files differ from a listing, as far as that can be told.
type difference struct {
	removed []shards.StreamFile
	others  []string // a clause for each other change
}

func (l *listing) compare(files []shards.StreamFile) (d difference) {
	if l.Files < len(files) && l.has(files[:l.Files]) {
		return difference{others: []string{fmt.Sprintf("the files from %s on are new", files[l.Files].Name)}}
	}
	unknown := false
	for i, now := range newListing(files, len(l.Cells)).Cells {
		if cell := xor(l.Cells[i], now); len(cell) > 0 && !d.explain(cell, files) {
			unknown = true
		}
	}
	if unknown || len(d.others) == 0 && len(files)+len(d.removed) != l.Files {
		d.others = append(d.others, fmt.Sprintf("several files differ: there were %d, and there are %d", l.Files, len(files)))
	}
	return d
}

// explain adds the one change that makes the difference of two cells. It reports whether there is one.
func (d *difference) explain(cell []byte, files []shards.StreamFile) bool {
	cell = append(cell, make([]byte, max(0, recordHead-len(cell)))...)
	sum := binary.BigEndian.Uint32(cell)
	one := shards.StreamFile{Name: string(cell[recordHead:]), Bytes: int64(binary.BigEndian.Uint64(cell[4:]))}
	if one.Name != "" && checksum(one) == sum {
		if slices.Contains(files, one) {
			d.others = append(d.others, one.Name+" is new")
		} else {
			d.removed = append(d.removed, one)
		}
		return true
	}
	for _, f := range files {
		before := shards.StreamFile{Name: f.Name, Bytes: f.Bytes ^ one.Bytes}
		if one.Name == "" && checksum(f)^checksum(before) == sum {
			d.others = append(d.others, fmt.Sprintf("%s had %d bytes, and has %d", f.Name, before.Bytes, f.Bytes))
			return true
		}
	}
	return false
}

// String lists the changes.
func (d difference) String() string {
	var all []string
	for _, f := range d.removed {
		all = append(all, f.Name+" is missing")
	}
	return strings.Join(append(all, d.others...), "; ")
}

// withRemoved returns some files, and those that were removed in their places by name.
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
