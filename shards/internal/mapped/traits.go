package mapped

import (
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// shareUnit gives a column the unit that another shard has recorded for it, if it has none. Shards
// of earlier releases have none, and a resumed job may put them beside new ones.
func shareUnit(a, b *ipcfile.Column) {
	switch {
	case a.Recorded && b.Unit == 0:
		b.Unit, b.Recorded = a.Unit, true
	case b.Recorded && a.Unit == 0:
		a.Unit, a.Recorded = b.Unit, true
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
