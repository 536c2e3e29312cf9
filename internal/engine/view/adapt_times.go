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

// tableWithUnits pairs a table with the units, such as milliseconds, of its time columns.
type tableWithUnits struct {
	*sourceTable
	units map[string]time.Duration // keyed by column name; positive only for time columns
}

// chooseTimeScales computes the factors that convert each source's time columns to the finest unit used by any source,
// such as 1000 for seconds to milliseconds. It does nothing if values are read in serialized form, which includes the
// unit.
func (s *schema) chooseTimeScales() error {
	tables := slices.DeleteFunc(s.tablesWithSchema(), (*sourceTable).isTransformed) // a transform chooses its own units
	if s.encodesValues || len(tables) < 2 {
		return nil
	}
	sources := make([]tableWithUnits, len(tables))
	for i, t := range tables {
		sources[i] = tableWithUnits{sourceTable: t, units: t.batchTraits().Units}
	}
	finest := finestSourceByColumn(sources)
	for _, column := range slices.Sorted(maps.Keys(finest)) {
		for _, source := range sources {
			if err := s.chooseTimeScale(column, source, finest[column]); err != nil {
				return err
			}
		}
	}
	return nil
}

// finestSourceByColumn maps the name of each time column to the source that stores it at the highest resolution.
func finestSourceByColumn(sources []tableWithUnits) map[string]tableWithUnits {
	finest := map[string]tableWithUnits{}
	for _, source := range sources {
		for column, unit := range source.units {
			if unit <= 0 || !source.outputsColumn(column) {
				continue
			}
			if best, ok := finest[column]; !ok || unit < best.units[column] {
				finest[column] = source
			}
		}
	}
	return finest
}

// chooseTimeScale records the factor that converts the named time column from source's unit to target's unit. It
// returns an error if the column cannot be rescaled.
func (s *schema) chooseTimeScale(column string, source, target tableWithUnits) error {
	unit, targetUnit := source.units[column], target.units[column]
	switch {
	case unit == targetUnit || !source.outputsColumn(column): // nothing to convert
	case unit <= 0: // not a time column in this source
		if source.hasNumberColumn(column) || source.inMatrix(column) { // other types are reconciled or rejected elsewhere
			return fault.Optionf("pipeline: column %q contains times in units of %v in source %d (%s), but plain numbers of an unknown unit "+
				"in source %d (%s); store the column as times in both sources, or exclude it with the Options.Columns option",
				column, targetUnit, target.index, target.name, source.index, source.name)
		}
	case !source.canScale(column):
		reason := "its type is not int64 or a smaller integer type"
		if source.inMatrix(column) {
			reason = "it is read into a matrix"
		}
		return fault.Optionf("pipeline: cannot convert time column %q from units of %v in source %d (%s) to the units of %v "+
			"used by source %d (%s), because %s; "+
			"store both sources in the same unit, or exclude the column with the Options.Columns option",
			column, unit, source.index, source.name, targetUnit, target.index, target.name, reason)
	default:
		source.timeScales[column] = int64(unit / targetUnit)
	}
	return nil
}

// outputsColumn reports whether the named column appears in the table's batches, either by itself or stacked into a
// feature matrix.
func (t *sourceTable) outputsColumn(column string) bool {
	return columnIndex(t.Columns(), column) >= 0 || t.inMatrix(column)
}

// inMatrix reports whether the named column is stacked with others into a feature matrix (see Options.Matrices).
func (t *sourceTable) inMatrix(column string) bool {
	for _, members := range t.opts.Matrices {
		// An empty list of members stands for all stored columns that the table does not return separately.
		isImpliedMember := len(members) == 0 && columnIndex(t.Columns(), column) < 0
		if isImpliedMember || slices.Contains(members, column) {
			return true
		}
	}
	return false
}

// canScale reports whether the named time column can be converted to another unit. It must hold integers that fit in an
// int64 and must not be part of a feature matrix.
func (t *sourceTable) canScale(column string) bool {
	if t.inMatrix(column) {
		return false
	}
	c := t.Columns()[columnIndex(t.Columns(), column)]
	return c.Kind == "number" && c.Type < batch.Uint64 // the types before Uint64 are the other integers
}

// scaleTimes converts the time column c to the unit shared by all sources. Other columns are returned unchanged. On
// error, badRow is the row that could not be converted.
func (t *sourceTable) scaleTimes(c batch.Column) (_ batch.Column, badRow int, err error) {
	factor := t.timeScales[c.Name]
	if factor == 0 { // the column needs no conversion
		return c, 0, nil
	}
	fill, _ := t.fillValue(c.Name) // the number that has replaced nulls, or 0 if there is none
	times := make([]int64, 0, len(c.Data)/c.Type.Size())
	for row := range c.Rows {
		rowStart := len(times)
		times = batch.Append(times, c.Row(row)) // a row may be a list of times
		for i := rowStart; i < len(times); i++ {
			if times[i] > math.MaxInt64/factor || times[i] < math.MinInt64/factor {
				return c, row, fmt.Errorf("a time value in column %q is out of range for int64 after conversion to "+
					"the common time unit of the sources; store all sources in the same unit", c.Name)
			}
			// A value equal to fill may be a real time, which must be scaled, or a replaced null, which must not.
			// That is harmless only for 0, which scaling does not change.
			if fill != 0 && float64(times[i]) == fill {
				return c, row, fmt.Errorf("the sources use different time units for column %q, and converting the column "+
					"would also rescale the fill value for nulls (%v); use 0 as the fill value", c.Name, fill)
			}
			times[i] *= factor
		}
	}
	c.Type = batch.Int64
	c.Data = batch.Values("", times).Data
	return c, 0, nil
}
