package json

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// addNote records a warning in p.Notes for the JSON member at path. It does nothing if note is empty.
func addNote(p *format.Plan, path, note string) {
	if note == "" {
		return
	}
	if p.Notes == nil {
		p.Notes = map[string]string{}
	}
	p.Notes[path] = note
}

// manyColumns is the column count above which JSON keys may be data, as in a map, rather than field names.
const manyColumns = 100

// NewRegularityChecker returns a function to call with the columns of each successive block of rows. The function
// returns format.ErrIrregular if the blocks require schema inference (see NewPlan).
func NewRegularityChecker() func([]format.Column) error {
	schema := schemaTracker{columns: map[string]format.Column{}, objects: map[string]bool{}}
	return func(columns []format.Column) error {
		if len(columns) == 0 {
			return nil
		}
		before := len(schema.columns)
		if !schema.add(columns) {
			return errIrregularRow
		}
		many, differ := len(schema.columns) > manyColumns, before > 0 && min(before, len(columns)) < len(schema.columns)
		for _, c := range columns {
			mayBeMap := many && (differ || slices.Contains(c.Null, true))
			if mayBeMap || isLossyConversion(c, schema.columns[c.Name]) {
				return errIrregularRow
			}
		}
		return nil
	}
}

// isLossyConversion reports whether converting c to the type of target would change any of its numbers.
func isLossyConversion(c, target format.Column) bool {
	switch {
	case c.Kind != ipcfile.Number || len(c.Data) == 0:
		return false
	case c.Type == batch.Int64 && target.Type == batch.Float64:
		return slices.ContainsFunc(batch.Append[int64](nil, c.Column), isInexactAsFloat)
	case c.Type == batch.Float64 && target.Kind == ipcfile.JSON:
		return slices.ContainsFunc(batch.Append[float64](nil, c.Column), func(f float64) bool { return math.IsNaN(f) || math.IsInf(f, 0) })
	}
	return false
}

// isInexactAsFloat reports whether float64 cannot represent i exactly.
func isInexactAsFloat(i int64) bool { return float64(i) >= 1<<63 || int64(float64(i)) != i }

// tooManyKeysError returns the error for rows that have too many distinct keys to read each as a column. count is a
// phrase for the message that describes the number of keys.
func tooManyKeysError(count string) error {
	return format.Mark(fault.Optionf("too many JSON keys to read each as a column: the rows have %s; "+
		"select the keys that you need with Options.Columns", count), format.ErrInColumn)
}

// columnFilter builds format.Plan.Only from the requested column names. Each name maps to true, and its enclosing
// objects ("a" for "a.b") map to false unless they are also requested. It returns nil, meaning all columns, if the
// list is empty.
func columnFilter(columns []string) map[string]bool {
	if len(columns) == 0 {
		return nil
	}
	only := map[string]bool{}
	for _, name := range columns {
		only[name] = true
		for i := range len(name) {
			if name[i] == '.' && !only[name[:i]] {
				only[name[:i]] = false
			}
		}
	}
	return only
}

// errIrregularRow is the format.ErrIrregular error for a valid row that requires schema inference, and so must not be
// skipped as bad.
var errIrregularRow = format.Mark(format.ErrIrregular, format.ErrType)
