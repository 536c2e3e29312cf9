package storage

import (
	"maps"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// TimeUnits returns the unit of each date, time or duration column, keyed by the column's name in the files.
// The unit of a date is one day.
func (t *Table) TimeUnits() (map[string]time.Duration, error) {
	return maps.Clone(t.traits.Units), nil
}

// TimeUnits is like [Table.TimeUnits].
func (s *Stream) TimeUnits() map[string]time.Duration { return format.TimeUnits(s.inner.Types()) }

// checkTimeTypes returns an error if o.Types has an invalid type of the form time[UNIT].
func (o Options) checkTimeTypes() error {
	for _, column := range slices.Sorted(maps.Keys(o.Types)) {
		unit, err := timeunit.ParseType(o.Types[column])
		if err != nil {
			return fault.Optionf("shards: Options.Types: column %q has the invalid type %q: %w", column, o.Types[column], err)
		}
		if _, isCategorical := o.Categories[column]; isCategorical && unit > 0 {
			return fault.Optionf("shards: column %q has a time unit in Options.Types, but is also listed in Options.Categories; "+
				"remove one of them", column)
		}
	}
	return nil
}

// timeUnits returns the units that o.Types sets. It returns nil if there are none, so that stored keys stay the same.
func (o Options) timeUnits() (units format.Units) {
	for column, name := range o.Types {
		if unit, _ := timeunit.ParseType(name); unit > 0 { // checkTimeTypes reports an error
			if units == nil {
				units = format.Units{}
			}
			units[column] = unit
		}
	}
	return units
}

// withTimeUnits returns the index x as if it had been built with the units that o.Types sets. It does not modify x.
func (o Options) withTimeUnits(x *index.Index) *index.Index {
	units := o.timeUnits()
	if units == nil {
		return x
	}
	converted := *x
	converted.Options.Units = format.Units{}
	maps.Copy(converted.Options.Units, x.Options.Units)
	maps.Copy(converted.Options.Units, units)
	converted.Flat.Columns = format.ToStored(units.Columns(format.FromStored(x.Flat.Columns)))
	return &converted
}
