package writing

import "sort"

// A row of the source gives no row, one, or several. Python sends all of them in one block, but a
// table may end between them. A resume then starts with that row of the source, and leaves out
// what is stored of it.

// empty reports whether the block stands for nothing.
func (b block) empty() bool { return b.Rows == 0 && len(b.Dropped) == 0 }

// used returns how many rows of the source end in the block.
func (b block) used() int { return b.Rows + len(b.Dropped) - len(b.Continued) }

func (b block) tally() tally {
	t := tally{Rows: b.Rows, Used: b.used(), Bytes: b.bytes(b.Rows), Columns: b.Columns}
	for i := len(b.Continued) - 1; i >= 0 && b.Continued[i] == b.Rows-1-t.Begun; i-- {
		t.Begun++
	}
	return t
}

// place returns the place of a row among the block's rows and the dropped ones.
func (b block) place(row int) int {
	for _, dropped := range b.Dropped {
		if dropped <= row {
			row++
		}
	}
	return row
}

func (b block) continuedBefore(row int) int { return sort.SearchInts(b.Continued, row) }

// sourceRow returns the row of the source that gave a row, counted from the block's first.
func (b block) sourceRow(row int) int { return b.place(row) - b.continuedBefore(row) }

// withoutStored returns a new block without the rows that an earlier run has stored.
func (p *part) withoutStored(b block) (block, error) {
	stored := p.all.Begun
	if stored == 0 {
		return b, nil
	}
	if b.Rows <= stored || b.sourceRow(stored) > 0 {
		return b, refuse("row %d gave more than %d rows before, and doesn't now: use the same source and transform, or remove %s to start again",
			p.First+p.all.Used, stored, p.work.name())
	}
	_, rest := b.cut(stored)
	return rest, nil
}
