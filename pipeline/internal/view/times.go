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

// This file reconciles time columns. In a batch, a time is a number in the unit that its files use, such as
// milliseconds. If the sources use different units, all are scaled to the finest one.

// matchTimes computes the scale factors of each table. With Options.Whole it does nothing, because each value
// then carries its own unit.
func (r *Reader) matchTimes() error {
	tables := slices.DeleteFunc(r.typedTables(), (*table).isTransformed) // a transform chooses its own units
	if r.whole || len(tables) < 2 {
		return nil
	}
	units := make([]map[string]time.Duration, len(tables)) // by table and column; positive only for time columns
	finestIndex := map[string]int{}                        // by column, the index of the table with the finest unit
	for i, t := range tables {
		units[i] = t.batchTraits().Units
		for name, unit := range units[i] {
			if unit <= 0 || !t.reads(name) {
				continue
			}
			if best, ok := finestIndex[name]; !ok || unit < units[best][name] {
				finestIndex[name] = i
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(finestIndex)) {
		finestTable := tables[finestIndex[name]]
		finestUnit := units[finestIndex[name]][name]
		for i, t := range tables {
			unit := units[i][name]
			switch {
			case unit == finestUnit || !t.reads(name): // nothing to convert
			case unit <= 0:
				r.set.warn(fmt.Sprintf("column %q contains times in units of %v in source %d (%s), "+
					"but plain numbers in source %d (%s); the numbers are not rescaled, so make sure they use the same unit",
					name, finestUnit, finestTable.number, finestTable.name, t.number, t.name))
			case !t.canScale(name):
				return fault.Optionf("pipeline: column %q has time unit %v in source %d (%s), "+
					"but %v in source %d (%s), and cannot be converted because it is read as floats or into a matrix; "+
					"store both in the same unit, or exclude the column with the Options.Columns option",
					name, unit, t.number, t.name, finestUnit, finestTable.number, finestTable.name)
			default:
				t.scales[name] = int64(unit / finestUnit)
			}
		}
	}
	return nil
}

// isTransformed reports whether the table's rows come from a stream's transform.
func (t *table) isTransformed() bool { return t.stream != nil && t.stream.Transform != nil }

// reads reports whether a stored column ends up in the batches, directly or as part of a matrix
// (Options.Matrices).
func (t *table) reads(column string) bool {
	return columnIndex(t.Columns(), column) >= 0 || t.inMatrix(column)
}

// inMatrix reports whether a stored column is stacked with others into a matrix.
func (t *table) inMatrix(column string) bool {
	for _, members := range t.opts.Matrices {
		// A matrix without a list of members absorbs columns, which then no longer appear by themselves.
		isAbsorbed := len(members) == 0 && columnIndex(t.Columns(), column) < 0
		if isAbsorbed || slices.Contains(members, column) {
			return true
		}
	}
	return false
}

// canScale reports whether a column stands alone and contains integers that fit in an int64.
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

// scale converts a time column to the common unit. On failure, row is the offending row.
func (t *table) scale(c batch.Column) (_ batch.Column, row int, err error) {
	factor := t.scales[c.Name]
	if factor == 0 { // matchTimes has set no factor for this column
		return c, 0, nil
	}
	fill, _ := t.fillOf(c.Name)
	times := make([]int64, 0, len(c.Data)/c.Type.Size())
	for k := range c.Rows {
		first := len(times)
		times = batch.Append(times, c.Row(k))
		for i := first; i < len(times); i++ {
			if times[i] > math.MaxInt64/factor || times[i] < math.MinInt64/factor {
				return c, k, fmt.Errorf("a time in column %q is out of range when converted to the finest time unit "+
					"among the sources; store all sources in the same unit", c.Name)
			}
			if fill != 0 && float64(times[i]) == fill {
				return c, k, fmt.Errorf("cannot convert column %q to a common time unit because fill value %v for nulls is "+
					"indistinguishable from a real time value; use 0 as the fill value", c.Name, fill)
			}
			times[i] *= factor
		}
	}
	c.Type = batch.Int64
	c.Data = batch.Values("", times).Data
	return c, 0, nil
}
