package shards

import (
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/cache"
)

// TimeUnits returns the unit in which each column of dates, times or durations counts, by the name
// that it has in the files. A date counts days. The Head and the windows of a stream don't tell:
// ask the Stream.
func (t *Table) TimeUnits() (map[string]time.Duration, error) {
	units, err := cache.TimeUnits(t.rows)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	return units, nil
}

// TimeUnits is like [Table.TimeUnits].
func (s *Stream) TimeUnits() map[string]time.Duration { return s.inner.TimeUnits() }
