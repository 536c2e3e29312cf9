// Package columns checks the columns of a batch for the models on the CPU and
// on the GPU.
package columns

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Require returns an error unless b has the named column. field describes the field
// that chooses it, and names its type, because a backend.Classifier has no fields.
func Require(b *batch.Batch, name, field string) error {
	for _, f := range b.Layout.Fields() {
		if f.Name == name {
			return nil
		}
	}
	return fmt.Errorf("the batch has no column %q (available columns: %v); "+
		"rename the intended column to %q, or put its name in %s", name, b.Layout.Fields(), name, field)
}

// Numeric reports whether batch.Append can convert a column to rows of equal
// length.
func Numeric(f batch.Field) bool {
	return !f.Ragged() && f.Type != batch.Float16 && f.Type != batch.BFloat16
}

// RefuseNulls returns an error if a null in the named column would count as 0.
// values are those of the column, width in each row. Padding doesn't matter.
//
// A batch also reports the nulls that Options.Fill or a transform has replaced.
// If the value there is not 0, the program has chosen it, and it is no error.
func RefuseNulls[T int | float64](b *batch.Batch, name string, values []T, width int) error {
	nulls := b.Nulls[name]
	for row, null := range nulls[:min(len(nulls), b.Rows())] {
		for i, v := range values[row*width:][:width] {
			missing := null.Row || i < len(null.Values) && null.Values[i]
			if missing && v == 0 {
				return fmt.Errorf("column %q is null in sample %d and would be treated as 0; "+
					"remove the sample, or set a replacement value in Options.Fill and disable Options.Nulls",
					name, b.Samples[row])
			}
		}
	}
	return nil
}

// BooleanCheck warns once if a model scales booleans as if they were pixels. Saved weights depend on that scale,
// so it cannot be corrected.
type BooleanCheck struct{ warned bool }

// BeforeScaling must be called when a model divides the named uint8 column of b by 255.
func (c *BooleanCheck) BeforeScaling(b *batch.Batch, name string) {
	hasBooleans := b.Kinds[name] == "bool" || b.Layout.IsBool(name) || slices.Contains(b.Traits.Booleans, name)
	if c.warned || !hasBooleans {
		return
	}
	c.warned = true
	slog.Warn("nn: the input column contains booleans, which are stored as uint8 and scaled like pixels, so true becomes 1/255; "+
		"for a new model, convert the column c to float32, for example in pipeline.Config.Transform: "+
		"batch.Values(c.Name, batch.Append([]float32{}, c), c.Shape...)", "column", name)
}
