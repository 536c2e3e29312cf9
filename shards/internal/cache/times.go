package cache

import (
	"time"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// TypesOf returns the types of a table's decoded columns, and the units of the times that it reads in place.
func TypesOf(r mapped.Reader) (decoded []format.Column, units map[string]time.Duration, err error) {
	if inPlace, ok := r.(*mapped.Table); ok {
		return nil, inPlace.TimeUnits(), nil
	}
	if joined, ok := r.(*mapped.Joined); ok {
		units = joined.TimeUnits()
		r = joined.Decoded
	}
	if d := datasetOf(r); d != nil {
		decoded, err = decode.ReadColumns(d.columnsDir())
	}
	return decoded, units, err
}
