package mapped

import (
	"time"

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

// TimeUnits returns the unit of each column that is read, and has times.
func (t *Table) TimeUnits() map[string]time.Duration {
	units := map[string]time.Duration{}
	for _, c := range t.columns {
		if c.Unit != 0 {
			units[c.Field.Name] = c.Unit
		}
	}
	return units
}
