package mapped

import "time"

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
