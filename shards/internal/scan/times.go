package scan

import (
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// TimeUnits returns the unit of each column that is read, and has times.
func (s *Stream) TimeUnits() map[string]time.Duration {
	if s.columns == nil {
		return nil
	}
	return format.TimeUnits(s.columns.types)
}
