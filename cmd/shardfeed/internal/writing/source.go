package writing

import (
	"slices"
	"sort"
)

// sourceRows maps between some stored rows and the rows of the source. Python sends all rows that one row of
// the source gives in the same block, but a table may end between them. The package comment has an example.
type sourceRows struct {
	Rows int `json:"rows"`
	// Dropped has an index for each row of the source that gave no row. The indices count both the
	// stored rows and the dropped ones: [1] means that one was dropped between rows 0 and 1.
	Dropped []int `json:"dropped,omitempty"`
	// Continued has the index of each row whose successor comes from the same row of the source.
	Continued []int `json:"continued,omitempty"`
}

// empty reports whether there are no rows, not even dropped ones.
func (s sourceRows) empty() bool { return s.Rows == 0 && len(s.Dropped) == 0 }

// used returns the number of rows of the source whose last row, if they have any, is among these.
func (s sourceRows) used() int { return s.Rows + len(s.Dropped) - len(s.Continued) }

// counts returns the totals, without bytes and types.
func (s sourceRows) counts() totals {
	t := totals{Rows: s.Rows, Used: s.used()}
	for i := len(s.Continued) - 1; i >= 0 && s.Continued[i] == s.Rows-1-t.Begun; i-- {
		t.Begun++
	}
	return t
}

// withDropped returns the index that a row has if the dropped rows are counted too.
func (s sourceRows) withDropped(row int) int {
	for _, dropped := range s.Dropped {
		if dropped <= row {
			row++
		}
	}
	return row
}

func (s sourceRows) continuedBefore(row int) int { return sort.SearchInts(s.Continued, row) }

// sourceRow returns the row of the source that gave a row, counted from the first.
func (s sourceRows) sourceRow(row int) int { return s.withDropped(row) - s.continuedBefore(row) }

// splitAt returns the first n rows, and the others.
func (s sourceRows) splitAt(n int) (head, tail sourceRows) {
	if n == s.Rows {
		return s, sourceRows{}
	}
	index, continued := s.withDropped(n), s.continuedBefore(n)
	head = sourceRows{n, s.Dropped[:index-n], s.Continued[:continued]}
	tail = sourceRows{s.Rows - n, minus(s.Dropped[index-n:], index), minus(s.Continued[continued:], n)}
	return head, tail
}

func minus[T int | int32](values []T, n T) []T {
	values = slices.Clone(values)
	for i := range values {
		values[i] -= n
	}
	return values
}

// storedOf returns how many of the next rows an earlier attempt has stored: see totals.Begun.
func (p *part) storedOf(s sourceRows) (int, error) {
	stored := p.all.Begun
	if stored > 0 && (s.Rows <= stored || s.sourceRow(stored) > 0) {
		return 0, refuse("cannot resume: source row %d now produces fewer output rows than in the previous run, "+
			"where it produced more than %d; restore the original source and transform, or remove %s to start again",
			p.First+p.all.Used, stored, p.work.dir)
	}
	return stored, nil
}
