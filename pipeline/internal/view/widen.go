package view

import "github.com/shardfeed/shardfeed/batch"

// copyAs copies values of type fromType into to. toType must equal fromType, or be int64.
func copyAs(to []byte, toType batch.Type, values []byte, fromType batch.Type) {
	if toType == fromType {
		copy(to, values)
	} else if !widenVectors(to, values, fromType) { // no SIMD version applies
		wide := batch.View[int64](batch.Column{Field: batch.Field{Type: batch.Int64}, Data: to})
		batch.Append(wide[:0], batch.Column{Field: batch.Field{Type: fromType}, Data: values}) // writes into to
	}
}
