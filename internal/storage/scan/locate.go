package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// Locate implements storage.Stream.Locate.
func (s *Stream) Locate(name string, row int) (file string, rowInFile int) {
	u := s.byName[name]
	if u == nil {
		return s.FullName(name), row
	}
	if u.parts != nil {
		return s.Format.Locate(&u.parts[0], row)
	}
	return u.path, s.bad.rowInFile(u.path, row)
}

// recordUndecodable records that a row of file failed to decode. Duplicates are ignored, since every scan of the file
// reports the row again.
func (b *badRows) recordUndecodable(file string, row int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.undecodable == nil {
		b.undecodable = map[string]format.BadRows{}
	}
	if i, known := slices.BinarySearch(b.undecodable[file], row); !known {
		b.undecodable[file] = slices.Insert(b.undecodable[file], i, row)
	}
}

// rowInFile converts goodRow, a row number that excludes undecodable rows, to the actual row number in file. A scan
// decodes a file from the start, even when resuming, so all bad rows before a delivered row are known.
func (b *badRows) rowInFile(file string, goodRow int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.undecodable[file].RowInFile(goodRow)
}
