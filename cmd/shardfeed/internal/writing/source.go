package writing

import "sort"

// This file maps between stored rows and rows of the source. Python sends all rows that one row of the
// source gives in the same batch, but a table may end between them. The package comment has an example.

// empty reports whether the batch has no rows, not even dropped ones.
func (b rowBatch) empty() bool { return b.Rows == 0 && len(b.Dropped) == 0 }

// used returns the number of rows of the source whose last row, if they have any, is in the batch.
func (b rowBatch) used() int { return b.Rows + len(b.Dropped) - len(b.Continued) }

func (b rowBatch) totals() totals {
	t := totals{Rows: b.Rows, Used: b.used(), Bytes: b.bytes(b.Rows), Columns: b.Columns}
	for i := len(b.Continued) - 1; i >= 0 && b.Continued[i] == b.Rows-1-t.Begun; i-- {
		t.Begun++
	}
	return t
}

// withDropped returns the index that a row has if the dropped rows are counted too.
func (b rowBatch) withDropped(row int) int {
	for _, dropped := range b.Dropped {
		if dropped <= row {
			row++
		}
	}
	return row
}

func (b rowBatch) continuedBefore(row int) int { return sort.SearchInts(b.Continued, row) }

// sourceRow returns the row of the source that gave a row, counted from the batch's first.
func (b rowBatch) sourceRow(row int) int { return b.withDropped(row) - b.continuedBefore(row) }

// withoutStored removes the leading rows of a batch that an earlier attempt has stored: see totals.Begun.
func (p *part) withoutStored(b rowBatch) (rowBatch, error) {
	stored := p.all.Begun
	if stored == 0 {
		return b, nil
	}
	if b.Rows <= stored || b.sourceRow(stored) > 0 {
		return b, refuse("row %d gave more than %d rows before, and doesn't now: use the same source and transform, or remove %s to start again",
			p.First+p.all.Used, stored, p.work.dir)
	}
	_, rest := b.split(stored)
	return rest, nil
}
