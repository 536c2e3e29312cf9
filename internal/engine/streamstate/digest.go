package streamstate

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// fileListDigest is a compact summary of the names and sizes of a stream's files. It is stored in checkpoints so that a
// resumed run can tell which files were added, removed or resized.
//
// It is an invertible Bloom lookup table (Goodrich and Mitzenmacher, 2011). Each file is encoded as a record and XORed
// into three cells. When two digests are XORed, the files they share cancel out, and decodeFiles can recover the rest
// if they number less than about half the cells.
type fileListDigest struct {
	// Folder is the common directory of all files. Records contain names relative to it, so the data can be moved.
	Folder string   `json:"folder,omitempty"`
	Files  int      `json:"files"`
	Cells  [][]byte `json:"cells"`
}

// cellsPerDigest returns the number of hash table cells in each stream's file list digest, given the number of sources
// in the run. A cell takes about 50 bytes, so the sources share a budget to keep checkpoints small. If that leaves too
// few cells to identify changed files, it returns 1, which is still enough to detect a change.
func cellsPerDigest(sources int) int {
	const totalCells, minCells, maxCells = 96, 6, 36
	cells := min(maxCells, totalCells/sources)
	cells -= cells % 3 // the table has three equal parts
	if cells >= minCells {
		return cells
	}
	return 1
}

// newFileListDigest computes a digest of the names and sizes of files, using a table with the given number of cells.
func newFileListDigest(files []storage.StreamFile, cells int) *fileListDigest {
	digest := &fileListDigest{Files: len(files), Cells: make([][]byte, cells)}
	for _, f := range files {
		toggleFile(digest.Cells, f)
	}
	return digest
}

// matches reports whether the digest was computed from exactly the given files.
func (saved *fileListDigest) matches(files []storage.StreamFile) bool {
	return saved.Files == len(files) && slices.EqualFunc(saved.Cells, newFileListDigest(files, len(saved.Cells)).Cells, bytes.Equal)
}

// toggleFile XORs f into the invertible Bloom lookup table cells, which adds f if it is absent and removes it if it is
// present. The file's checksum selects one cell in each third of the table.
func toggleFile(cells [][]byte, f storage.StreamFile) {
	encoded := encodeFile(f)    // begins with the checksum
	parts := min(3, len(cells)) // a table with a single cell has one part
	cellsPerPart := len(cells) / parts
	for part := range parts {
		checksumByte := int(encoded[part])
		i := part*cellsPerPart + checksumByte%cellsPerPart
		cells[i] = xor(cells[i], encoded)
	}
}

// An encoded file consists of a 4-byte checksum, the 8-byte file size and the file name.
const (
	sizeOffset = 4
	nameOffset = 12
)

// encodeFile serializes f as a 4-byte checksum, followed by its 8-byte size and its name.
func encodeFile(f storage.StreamFile) []byte {
	checksum := sha256.Sum256(fmt.Appendf(nil, "%d %s", f.Bytes, f.Name))
	head := binary.BigEndian.AppendUint64(checksum[:sizeOffset], uint64(f.Bytes))
	return append(head, f.Name...)
}

// xor returns the bytewise XOR of a and b with trailing zero bytes removed. The shorter input is padded with zeros.
func xor(a, b []byte) []byte {
	sum := make([]byte, max(len(a), len(b)))
	copy(sum, a)
	for i, x := range b {
		sum[i] ^= x
	}
	return bytes.TrimRight(sum, "\x00")
}

// decodeFiles extracts as many files as possible from the invertible Bloom lookup table cells and returns them sorted
// by name. It repeatedly finds a cell that holds a single file and removes that file from the table, which may expose
// others.
func decodeFiles(cells [][]byte) (files []storage.StreamFile) {
	for len(files) < len(cells) { // each file empties a cell, so the limit only stops a corrupt table from looping
		f, ok := findDecodableFile(cells)
		if !ok {
			break
		}
		toggleFile(cells, f)
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b storage.StreamFile) int { return strings.Compare(a.Name, b.Name) })
	return files
}

// findDecodableFile finds the first cell that holds exactly one encoded file, rather than the XOR of several, and
// returns that file. It returns false if there is no such cell.
func findDecodableFile(cells [][]byte) (storage.StreamFile, bool) {
	for _, cell := range cells {
		if len(cell) <= nameOffset {
			continue
		}
		f := storage.StreamFile{Name: string(cell[nameOffset:]), Bytes: int64(binary.BigEndian.Uint64(cell[sizeOffset:]))}
		if bytes.Equal(encodeFile(f), cell) { // the checksum would not match for a mix of several records
			return f, true
		}
	}
	return storage.StreamFile{}, false
}
