package cache

import (
	"maps"
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// TimeUnits implements shards.Table.TimeUnits.
func TimeUnits(r mapped.Reader) (map[string]time.Duration, error) {
	if d := datasetOf(r); d != nil {
		types, err := decode.ReadColumns(d.columnsDir())
		return format.TimeUnits(types), err
	}
	if inPlace, ok := r.(*mapped.Table); ok {
		return inPlace.TimeUnits(), nil
	}
	if joined, ok := r.(*mapped.Joined); ok {
		units, err := TimeUnits(joined.Decoded)
		maps.Copy(units, joined.TimeUnits())
		return units, err
	}
	return nil, nil
}
