package scan

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Locate implements shards.Stream.Locate.
func (s *Stream) Locate(name string, row int) (file string, rowThere int) {
	u := s.byName[name]
	if u == nil {
		return s.FullName(name), row
	}
	if u.parts != nil {
		return s.Format.Locate(&u.parts[0], row)
	}
	return u.path, s.bad.inFile(u.path, row)
}

// noteUndecodable remembers a row that decoding has left out. Each scan meets it again.
func (b *badRows) noteUndecodable(file string, row int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.undecodable == nil {
		b.undecodable = map[string]format.BadRows{}
	}
	if i, known := slices.BinarySearch(b.undecodable[file], row); !known {
		b.undecodable[file] = slices.Insert(b.undecodable[file], i, row)
	}
}

// inFile is format.BadRows.InFile. A scan decodes a file from its start, also after a resume, so
// the bad rows before a row that it has delivered are all known.
func (b *badRows) inFile(file string, kept int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.undecodable[file].InFile(kept)
}
