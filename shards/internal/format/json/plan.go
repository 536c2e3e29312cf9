package json

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// addNote adds a note, unless it is "".
func addNote(p *format.Plan, path, note string) {
	if note == "" {
		return
	}
	if p.Notes == nil {
		p.Notes = map[string]string{}
	}
	p.Notes[path] = note
}

// manyColumns is the number of columns above which some may be the keys of a map.
const manyColumns = 100

// Regularity returns a function to call with the columns of one block of rows after the other.
// It fails with ErrIrregular if they need a plan.
func Regularity() func([]format.Column) error {
	all := names{columns: map[string]format.Column{}, objects: map[string]bool{}}
	return func(columns []format.Column) error {
		if len(columns) == 0 {
			return nil
		}
		before := len(all.columns)
		if !all.add(columns) {
			return errPlan
		}
		many, differ := len(all.columns) > manyColumns, before > 0 && min(before, len(columns)) < len(all.columns)
		for _, c := range columns {
			if many && (differ || slices.Contains(c.Null, true)) || changesIn(c, all.columns[c.Name]) {
				return errPlan
			}
		}
		return nil
	}
}

// changesIn reports whether another type would change a number of c.
func changesIn(c, to format.Column) bool {
	switch {
	case c.Kind != ipcfile.Number || len(c.Data) == 0:
		return false
	case c.Type == batch.Int64 && to.Type == batch.Float64:
		return slices.ContainsFunc(batch.Append[int64](nil, c.Column), floatRounds)
	case c.Type == batch.Float64 && to.Kind == ipcfile.JSON:
		return slices.ContainsFunc(batch.Append[float64](nil, c.Column), func(f float64) bool { return math.IsNaN(f) || math.IsInf(f, 0) })
	}
	return false
}

// floatRounds reports whether float64 lacks an integer.
func floatRounds(i int64) bool { return float64(i) >= 1<<63 || int64(float64(i)) != i }

// tooManyNames returns the error for rows whose own keys are data.
func tooManyNames(count string) error {
	return format.Mark(fault.Optionf("too many JSON keys to read each as a column: the rows have %s; "+
		"select the keys that you need with Options.Columns", count), format.ErrInColumn)
}

// onlyColumns returns Plan.Only for some columns.
func onlyColumns(columns []string) map[string]bool {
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

// errPlan is format.ErrIrregular for a good row, which must not be skipped.
var errPlan = format.Mark(format.ErrIrregular, format.ErrType)
