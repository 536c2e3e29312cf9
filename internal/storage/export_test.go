package storage

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// AwaitCopy waits for the background task that builds a row-major copy of the Arrow files, and reports whether the
// table now reads from that copy.
func (t *Table) AwaitCopy() bool { return t.rows.(*mapped.Table).AwaitCopy() }

// WritePacked is like Write, but stores small columns together in row-major order, as the cache does. null[c][r]
// indicates whether row r of column c is null.
func (w *Writer) WritePacked(null [][]bool, columns ...batch.Column) error {
	w.shards.Config.Pack = true
	return w.shards.Write(columns, convertNullMasks(null))
}

// WriteMasked is like Write, but marks row r of column c as null if null[c][r] is true.
func (w *Writer) WriteMasked(null [][]bool, columns ...batch.Column) error {
	return w.shards.Write(columns, convertNullMasks(null))
}

// convertNullMasks converts each column's null mask to an ipcfile.Null.
func convertNullMasks(null [][]bool) (all []ipcfile.Null) {
	for _, rows := range null {
		all = append(all, ipcfile.Null{Rows: rows})
	}
	return all
}
