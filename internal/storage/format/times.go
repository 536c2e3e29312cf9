package format

import "time"

// TimeUnits returns the unit of each time-valued column, by column name.
func TimeUnits(columns []Column) map[string]time.Duration {
	units := map[string]time.Duration{}
	for _, c := range columns {
		if c.Unit != 0 {
			units[c.Name] = c.Unit
		}
	}
	return units
}
