package format

import (
	"math"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Units maps each column of type time[UNIT] to its unit.
type Units map[string]time.Duration

// Part wraps p so that the times in u are converted as they are read, before the types of blocks and files are merged.
func (u Units) Part(p Part) Part {
	if len(u) == 0 {
		return p
	}
	return p.mapColumns(u.Columns)
}

// Columns returns columns with those in u converted to their units. A column that can't be converted gets a Fault.
func (u Units) Columns(columns []Column) []Column {
	return convertEach(columns, func(c Column) (Column, error) {
		unit := u[c.Name]
		switch {
		case unit == 0 || c.Unit == unit || c.Kind == "":
			return c, nil
		case c.Kind == ipcfile.Value: // such a value records its own unit
			return c, nil
		case c.Kind == ipcfile.Number && c.Unit != 0:
			return c.inUnit(unit)
		}
		return c, fault.Optionf("cannot read column %q as %s: its type is %v, but only dates, times and durations have a unit; "+
			"remove the column from Options.Types", c.Name, timeunit.TypeName(unit), c)
	})
}

// inUnit converts the times in c to unit. It rounds down, as NumPy does, and keeps NumPy's NaT, the lowest int64.
func (c Column) inUnit(unit time.Duration) (Column, error) {
	times := numbersOf[int64](c)
	up, down := int64(max(1, c.Unit/unit)), int64(max(1, unit/c.Unit))
	for i, t := range times {
		switch {
		case t == math.MinInt64:
		case t > math.MaxInt64/up || t < math.MinInt64/up:
			return c, fault.Optionf("cannot read column %q as %s: its value %d in %s is then out of range for int64; "+
				"set a coarser unit in Options.Types", c.Name, timeunit.TypeName(unit), t, timeunit.TypeName(c.Unit))
		case t%down < 0:
			times[i] = t/down - 1
		default:
			times[i] = t * up / down
		}
	}
	c.Type, c.Unit, c.Data = batch.Int64, unit, batch.Values("", times).Data
	return c, nil
}
