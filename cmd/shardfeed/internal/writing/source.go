package writing

import (
	"slices"
	"sort"
)

// sourceRows maps a range of output rows to the source rows that produced them. A transform may turn one source row
// into any number of output rows. Python sends these in the same block, but a shard boundary may fall between them.
// See the package comment for an example.
type sourceRows struct {
	Rows int `json:"rows"`
	// Dropped lists the positions of the source rows that produced no output. Positions count both output rows and
	// dropped rows: [1] means that a source row was dropped between output rows 0 and 1.
	Dropped []int `json:"dropped,omitempty"`
	// Continued lists each output row that is followed by another output row from the same source row.
	Continued []int `json:"continued,omitempty"`
}

// isEmpty reports whether s contains neither output rows nor dropped source rows.
func (s sourceRows) isEmpty() bool { return s.Rows == 0 && len(s.Dropped) == 0 }

// numConsumed returns the number of source rows that are fully processed within s: they were either dropped, or their
// last output row is in s.
func (s sourceRows) numConsumed() int { return s.Rows + len(s.Dropped) - len(s.Continued) }

// counts returns a totals value with only the row counts of s filled in.
func (s sourceRows) counts() totals {
	t := totals{Rows: s.Rows, Used: s.numConsumed()}
	for i := len(s.Continued) - 1; i >= 0 && s.Continued[i] == s.Rows-1-t.Begun; i-- {
		t.Begun++
	}
	return t
}

// indexWithDropped converts the index of an output row to its position in a sequence that also includes the dropped
// source rows.
func (s sourceRows) indexWithDropped(row int) int {
	for _, dropped := range s.Dropped {
		if dropped <= row {
			row++
		}
	}
	return row
}

func (s sourceRows) numContinuedBefore(row int) int { return sort.SearchInts(s.Continued, row) }

// sourceRow returns the index of the source row that produced the given output row. Both indices are relative to the
// start of s.
func (s sourceRows) sourceRow(row int) int {
	return s.indexWithDropped(row) - s.numContinuedBefore(row)
}

// splitAt splits s into its first n output rows and the remaining rows.
func (s sourceRows) splitAt(n int) (head, tail sourceRows) {
	if n == s.Rows {
		return s, sourceRows{}
	}
	index, continued := s.indexWithDropped(n), s.numContinuedBefore(n)
	head = sourceRows{n, s.Dropped[:index-n], s.Continued[:continued]}
	tail = sourceRows{s.Rows - n, subtractFromEach(s.Dropped[index-n:], index), subtractFromEach(s.Continued[continued:], n)}
	return head, tail
}

func subtractFromEach(values []int, n int) []int {
	values = slices.Clone(values)
	for i := range values {
		values[i] -= n
	}
	return values
}

// numAlreadyStored returns the number of leading rows in s that an earlier attempt has already written. It is nonzero
// only when a write resumes partway through the output of one source row. It returns an error if that source row now
// produces too few rows.
func (p *part) numAlreadyStored(s sourceRows) (int, error) {
	stored := p.total.Begun
	if stored > 0 && (s.Rows <= stored || s.sourceRow(stored) > 0) {
		return 0, inputErrorf("cannot resume: source row %d now produces fewer output rows than in the previous run, "+
			"where it produced more than %d; restore the original source and transform, or remove %s to start again",
			p.First+p.total.Used, stored, p.committer.dir)
	}
	return stored, nil
}
