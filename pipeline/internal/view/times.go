package view

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// In a batch, a time is a number in the unit of its files. If sources have different units, all get
// the finest, as the files of one source do.

// matchTimes sets the scales of the tables. Whole values have their own units.
func (r *Reader) matchTimes() error {
	tables := slices.DeleteFunc(r.typedTables(), (*table).isTransformed) // a transform chooses its own units
	if r.whole || len(tables) < 2 {
		return nil
	}
	units := make([]map[string]time.Duration, len(tables))
	finest := map[string]int{} // the table with the finest unit, by column
	for i, t := range tables {
		units[i] = t.batchTraits().Units
		for name, unit := range units[i] {
			if k, ok := finest[name]; unit > 0 && t.reads(name) && (!ok || unit < units[k][name]) {
				finest[name] = i
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(finest)) {
		fine, to := tables[finest[name]], units[finest[name]][name]
		for i, t := range tables {
			unit := units[i][name]
			switch {
			case unit == to || !t.reads(name):
			case unit <= 0:
				r.set.warn(fmt.Sprintf("column %q has times in units of %v in source %d (%s), and plain numbers in source %d (%s), which stay as they are: if these have another unit, convert them", name, to, fine.number, fine.name, t.number, t.name))
			case !t.canScale(name):
				return fault.Optionf("pipeline: column %q has times in units of %v in source %d (%s), and of %v in source %d (%s), which can't be converted in a matrix or as floats: write both in one unit, or leave the column out with Options.Columns", name, unit, t.number, t.name, to, fine.number, fine.name)
			default:
				t.scales[name] = int64(unit / to)
			}
		}
	}
	return nil
}

func (t *table) isTransformed() bool { return t.stream != nil && t.stream.Transform != nil }

// reads reports whether batches have a column of the files.
func (t *table) reads(column string) bool {
	return columnIndex(t.Columns(), column) >= 0 || t.inMatrix(column)
}

func (t *table) inMatrix(column string) bool {
	for _, members := range t.opts.Matrices {
		if slices.Contains(members, column) || len(members) == 0 && columnIndex(t.Columns(), column) < 0 {
			return true
		}
	}
	return false
}

func (t *table) canScale(column string) bool {
	if t.inMatrix(column) {
		return false
	}
	c := t.Columns()[columnIndex(t.Columns(), column)]
	return c.Kind == "number" && c.Type < batch.Uint64
}

// fillOf returns the number that replaces the nulls of a column.
func (t *table) fillOf(column string) (fill float64, ok bool) {
	if fill, ok = t.opts.Fill[column]; !ok {
		fill, ok = t.opts.Fill["*"]
	}
	return fill, ok
}

// scale returns a column of the table in the unit of the Reader. If that fails, it also returns the row.
func (t *table) scale(c batch.Column) (_ batch.Column, row int, err error) {
	factor := t.scales[c.Name]
	if factor == 0 {
		return c, 0, nil
	}
	fill, _ := t.fillOf(c.Name)
	times := make([]int64, 0, len(c.Data)/c.Type.Size())
	for k := range c.Rows {
		first := len(times)
		times = batch.Append(times, c.Row(k))
		for i := first; i < len(times); i++ {
			if times[i] > math.MaxInt64/factor || times[i] < math.MinInt64/factor {
				return c, k, fmt.Errorf("column %q has a time that is out of range in the finer unit of another source: write all in one unit", c.Name)
			}
			if fill != 0 && float64(times[i]) == fill {
				return c, k, fmt.Errorf("column %q has the fill value %v, which can't be told from a time that needs the finer unit of another source: fill it with 0", c.Name, fill)
			}
			times[i] *= factor
		}
	}
	c.Type = batch.Int64
	c.Data = batch.Values("", times).Data
	return c, 0, nil
}
