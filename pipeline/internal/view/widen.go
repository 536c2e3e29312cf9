package view

import "github.com/shardfeed/shardfeed/batch"

// copyAs copies values. If the types differ, the new one is int64.
func copyAs(to []byte, as batch.Type, values []byte, of batch.Type) {
	if as == of {
		copy(to, values)
	} else if !widenVectors(to, values, of) {
		wide := batch.View[int64](batch.Column{Field: batch.Field{Type: batch.Int64}, Data: to})
		batch.Append(wide[:0], batch.Column{Field: batch.Field{Type: of}, Data: values})
	}
}
