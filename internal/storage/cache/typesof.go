package cache

import (
	"github.com/shardfeed/shardfeed/internal/rows/traits"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// TypesOf returns the types of the columns that r decodes into the cache, and the traits of the columns that r reads
// directly from their source files.
func TypesOf(r mapped.Reader) (decoded []format.Column, inPlaceTraits traits.Traits) {
	if inPlace, ok := r.(*mapped.Table); ok {
		return nil, inPlace.Traits()
	}
	if joined, ok := r.(*mapped.Joined); ok {
		inPlaceTraits = joined.Traits()
		r = joined.Decoded
	}
	if d := datasetOf(r); d != nil {
		decoded = d.columnTypes
	}
	return decoded, inPlaceTraits
}
