package writing

import (
	"cmp"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// timeUnits has the unit of the integers in a column of times. That is the unit of the source's column
// if it can represent all values, and otherwise the unit of Python's values.
type timeUnits struct {
	Unit       time.Duration `json:"unit,omitempty"`        // of Python's values: a day or a microsecond
	SourceUnit time.Duration `json:"source_unit,omitempty"` // 0 if they count in Unit
}

// unit returns the unit of the stored integers, or 0 if they aren't times.
func (u timeUnits) unit() time.Duration { return cmp.Or(u.SourceUnit, u.Unit) }

// inUnit converts a column of times to another unit. The caller only converts to the unit that Python's values
// had, so no digits are lost. If the units differ, the column must be int64.
func inUnit(c batch.Column, from, to time.Duration) batch.Column {
	if from == to || from == 0 || to == 0 {
		return c
	}
	up, down := int64(max(1, from/to)), int64(max(1, to/from))
	times := batch.Append([]int64(nil), c)
	for i := range times {
		times[i] = times[i] * up / down
	}
	c.Data = batch.Values(c.Name, times).Data
	return c
}
