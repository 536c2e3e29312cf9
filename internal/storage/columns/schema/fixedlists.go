package schema

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
)

// tokenColumns has the usual names of a column of tokens.
var tokenColumns = []string{"input_ids", "tokens"}

// IsSequence reports whether a list column is known to contain sequences, whatever their lengths. declared lists the
// columns that the user pads or reads as variable-length lists.
func IsSequence(column string, declared []string) bool {
	return slices.Contains(tokenColumns, column) || slices.Contains(declared, column)
}

// ListLengths summarizes the lengths in a sample of rows, for each list column.
type ListLengths map[string]lengthRange

type lengthRange struct {
	shortest, longest int // of the lists that are not empty
	rows              int // the number of lists that are not empty
	isFloat           bool
}

func (r lengthRange) varies() bool { return r.shortest != r.longest }

// Add records rows lists of the given length. Empty lists are ignored, because they may stand for nulls.
func (l ListLengths) Add(column string, items batch.Type, length, rows int) {
	if length == 0 || rows == 0 {
		return
	}
	r, ok := l[column]
	if !ok {
		r.shortest = length
	}
	l[column] = lengthRange{min(r.shortest, length), max(r.longest, length), r.rows + rows, r.isFloat || items >= batch.Float16}
}

// Fixed returns the length of each column whose lists are vectors rather than sequences, or nil if there is none. Such a
// column has one length while the tokens have several. If the tokens have one length too, as after padding, only floats
// of another length count as vectors. For declared, see IsSequence.
func (l ListLengths) Fixed(declared []string) (fixed map[string]int) {
	hasTokenColumn := slices.ContainsFunc(tokenColumns, func(name string) bool { return l[name].rows > 0 })
	var hasSequences, tokensVary bool
	var sequenceLengths, integerLengths []int // of the columns that have one length
	rows := 0
	for name, r := range l {
		isSequence := IsSequence(name, declared)
		hasSequences = hasSequences || isSequence
		rows = max(rows, r.rows)
		switch {
		case r.varies():
			tokensVary = tokensVary || isSequence || !hasTokenColumn
		case isSequence:
			sequenceLengths = append(sequenceLengths, r.longest)
		case !r.isFloat:
			integerLengths = append(integerLengths, r.longest)
		}
	}
	for name, r := range l {
		isSparse := 2*r.rows <= rows // a few lists can have the same length by chance
		if r.varies() || isSparse || slices.Contains(sequenceLengths, r.longest) {
			continue
		}
		isEmbedding := hasSequences && r.isFloat && !slices.Contains(integerLengths, r.longest)
		if tokensVary || isEmbedding {
			if fixed == nil {
				fixed = map[string]int{}
			}
			fixed[name] = r.longest
		}
	}
	return fixed
}

// Exemptions is a set of columns that Selection.MaxLength does not apply to. All readers of a dataset share one,
// because the columns are known only after the first reader has been opened. It is safe for concurrent use.
type Exemptions struct{ flags sync.Map }

// Add exempts a column from truncation, also in the readers that are already open.
func (e *Exemptions) Add(column string) { e.flag(column).Store(true) }

// flag returns a value that is true once the column is exempt. It returns nil if e is nil.
func (e *Exemptions) flag(column string) *atomic.Bool {
	if e == nil {
		return nil
	}
	flag, _ := e.flags.LoadOrStore(column, new(atomic.Bool))
	return flag.(*atomic.Bool)
}
