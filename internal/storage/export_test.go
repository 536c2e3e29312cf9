package storage

import "github.com/shardfeed/shardfeed/internal/storage/mapped"

// AwaitCopy waits for the background task that builds a row-major copy of the Arrow files, and reports whether the
// table now reads from that copy.
func (t *Table) AwaitCopy() bool { return t.rows.(*mapped.Table).AwaitCopy() }
