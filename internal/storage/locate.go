package storage

import "fmt"

// Locate returns the file that contains a row, and the zero-based position of the row in that file. Skipped bad rows
// count toward the position. In a directory of images or other media, each row has its own file, so the position is 0.
//
// If a file may contain bad rows, the first call for that file reads it again to find them.
func (t *Table) Locate(row int) (file string, rowThere int, err error) {
	if t.locate == nil {
		return "", 0, fmt.Errorf("shards: Table.Locate is not supported for the rows of a stream; use Stream.Locate")
	}
	if row < 0 || row >= t.Len() {
		return "", 0, fmt.Errorf("shards: row %d is out of range: the dataset has %d rows", row, t.Len())
	}
	if file, rowThere, err = t.locate(row); err != nil {
		return "", 0, fmt.Errorf("shards: failed to find the file containing row %d: %w", row, err)
	}
	return file, rowThere, nil
}

// Locate is like [Table.Locate] for a row in one of [Stream.Files], numbered as in a [Span]. A Scanner of
// the stream must already have read past the row.
func (s *Stream) Locate(name string, row int) (file string, rowThere int) {
	return s.inner.Locate(name, row)
}
