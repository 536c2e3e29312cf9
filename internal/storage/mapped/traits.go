package mapped

import (
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// propagateTimeUnit copies the recorded time unit between a and b, which are the same column in two shards, if one of
// them has no unit. A table may mix shards that record units with shards that do not.
func propagateTimeUnit(a, b *ipcfile.Column) {
	switch {
	case a.HasRecordedUnit && b.Unit == 0:
		b.Unit, b.HasRecordedUnit = a.Unit, true
	case b.HasRecordedUnit && a.Unit == 0:
		a.Unit, a.HasRecordedUnit = b.Unit, true
	}
}

// Traits returns the units and encodings of the columns that are read.
func (t *Table) Traits() traits.Traits {
	all := traits.New()
	for _, c := range t.columns {
		all.Add(c.Field.Name, c.Unit, c.Encodings)
	}
	return all
}
