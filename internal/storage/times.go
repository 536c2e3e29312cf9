package storage

import (
	"maps"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/value"
)

// TimeUnits returns the unit of each date, time or duration column, keyed by the column's name in the files.
// The unit of a date is one day.
func (t *Table) TimeUnits() (map[string]time.Duration, error) {
	return maps.Clone(t.traits.Units), nil
}

// metadataForCopy returns the per-column metadata (WriterConfig.Meanings) that a copy of t needs to preserve the
// original types and time units. If t.exact is not nil, it must be open.
func (t *Table) metadataForCopy() (map[string]string, error) {
	units, err := t.TimeUnits()
	if err != nil {
		return nil, err
	}
	meanings := map[string]string{}
	if t.exact != nil {
		maps.Copy(meanings, t.exact.meanings)
	}
	for _, c := range t.columns {
		canHoldTimes := c.Kind == "number" && (c.Type == batch.Int32 || c.Type == batch.Int64)
		if units[c.Name] != 0 && canHoldTimes {
			m := value.ParseMeaning(meanings[c.Name])
			m.Unit = units[c.Name]
			meanings[c.Name] = m.String()
		}
	}
	return meanings, nil
}

// TimeUnits is like [Table.TimeUnits].
func (s *Stream) TimeUnits() map[string]time.Duration { return format.TimeUnits(s.inner.Types()) }
