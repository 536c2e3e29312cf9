package writing

import (
	"cmp"
	"time"

	"github.com/shardfeed/shardfeed/batch"
)

// timeUnits says what the integers in a column of times count. They count in the unit of the
// source's column as long as that holds all of them, and otherwise in that of Python's values.
type timeUnits struct {
	Unit       time.Duration `json:"unit,omitempty"`        // of Python's values: a day or a microsecond
	SourceUnit time.Duration `json:"source_unit,omitempty"` // 0 if they count in Unit
}

// unit returns the unit of the stored integers, or 0 if they aren't times.
func (u timeUnits) unit() time.Duration { return cmp.Or(u.SourceUnit, u.Unit) }

// inUnit returns a column of times in the unit of the Python values that it was made of, which is
// exact. A column whose unit changes has been widened to int64.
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
