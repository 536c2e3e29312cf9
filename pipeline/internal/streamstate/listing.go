package streamstate

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards"
)

// fileListDigest is a fixed-size fingerprint of the names and sizes of a stream's files. A saved state contains it,
// so that a resumed run can tell which files were added, removed or resized.
//
// It is an invertible Bloom lookup table (Goodrich and Mitzenmacher, 2011). Each file is encoded as a record
// and hashed to three cells, and a cell is the XOR of its records. In the XOR of two listings, the common
// files cancel out. The remaining files can be recovered if there are fewer of them than about half the number
// of cells: see peel.
type fileListDigest struct {
	// Folder is the common directory of all files. Records contain names relative to it, so the data can be moved.
	Folder string   `json:"folder,omitempty"`
	Files  int      `json:"files"`
	Cells  [][]byte `json:"cells"`
}

// cellsPerDigest returns the number of cells per listing in a run with the given number of sources. A cell takes
// about 50 bytes, so the sources share a budget of cells to keep the state small. If that leaves too few for
// decoding, a listing gets a single cell, which can still detect a change.
func cellsPerDigest(sources int) int {
	const totalCells, minCells, maxCells = 96, 6, 36
	cells := min(maxCells, totalCells/sources)
	cells -= cells % 3 // the table has three equal parts
	if cells >= minCells {
		return cells
	}
	return 1
}

// newFileListDigest returns the fingerprint of the files, with the given number of cells.
func newFileListDigest(files []shards.StreamFile, cells int) *fileListDigest {
	l := &fileListDigest{Files: len(files), Cells: make([][]byte, cells)}
	for _, f := range files {
		toggleFile(l.Cells, f)
	}
	return l
}

// matches reports whether the listing has exactly these files.
func (l *fileListDigest) matches(files []shards.StreamFile) bool {
	return l.Files == len(files) && slices.EqualFunc(l.Cells, newFileListDigest(files, len(l.Cells)).Cells, bytes.Equal)
}

// toggleFile adds a file to the table, or removes it if it is present. The table is divided into three parts, and
// one byte of the file's checksum selects a cell in each.
func toggleFile(cells [][]byte, f shards.StreamFile) {
	encoded := encodeFile(f)    // begins with the checksum
	parts := min(3, len(cells)) // a table with a single cell has one part
	cellsPerPart := len(cells) / parts
	for part := range parts {
		checksumByte := int(encoded[part])
		i := part*cellsPerPart + checksumByte%cellsPerPart
		cells[i] = xor(cells[i], encoded)
	}
}

// A record consists of a 4-byte checksum, the 8-byte file size and the file name.
const (
	sizeOffset = 4
	nameOffset = 12
)

// encodeFile encodes a file.
func encodeFile(f shards.StreamFile) []byte {
	checksum := sha256.Sum256(fmt.Appendf(nil, "%d %s", f.Bytes, f.Name))
	head := binary.BigEndian.AppendUint64(checksum[:sizeOffset], uint64(f.Bytes))
	return append(head, f.Name...)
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

// decodeFiles decodes the XOR of two listings. As long as some cell has the record of a single file, it removes that file
// from all its cells, which may leave a single record in others. It returns the removed files, sorted by name.
func decodeFiles(cells [][]byte) (files []shards.StreamFile) {
	for len(files) < len(cells) { // each file empties a cell, so the limit only stops a corrupt table from looping
		f, ok := findSingleRecord(cells)
		if !ok {
			break
		}
		toggleFile(cells, f)
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b shards.StreamFile) int { return strings.Compare(a.Name, b.Name) })
	return files
}

// findSingleRecord decodes the first cell that contains exactly one record.
func findSingleRecord(cells [][]byte) (shards.StreamFile, bool) {
	for _, cell := range cells {
		if len(cell) <= nameOffset {
			continue
		}
		f := shards.StreamFile{Name: string(cell[nameOffset:]), Bytes: int64(binary.BigEndian.Uint64(cell[sizeOffset:]))}
		if bytes.Equal(encodeFile(f), cell) { // the checksum would not match for a mix of several records
			return f, true
		}
	}
	return shards.StreamFile{}, false
}
