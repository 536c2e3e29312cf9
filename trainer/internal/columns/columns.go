// Package columns validates the batch columns that a model reads. It is shared by the CPU and GPU models.
package columns

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Require returns an error unless b has the named column. The error mentions setting, a description of the struct
// field that selects the column. The description should name the struct type, because the user may only have a
// backend.Classifier, which has no fields.
func Require(b *batch.Batch, name, setting string) error {
	for _, f := range b.Layout.Fields() {
		if f.Name == name {
			return nil
		}
	}
	return fmt.Errorf("the batch has no column %q (available columns: %v); "+
		"rename the intended column to %q, or put its name in %s", name, b.Layout.Fields(), name, setting)
}

// IsDenseNumeric reports whether f describes a fixed-shape column whose type batch.Append can convert.
func IsDenseNumeric(f batch.Field) bool {
	return !f.Ragged() && f.Type != batch.Float16 && f.Type != batch.BFloat16
}

// RejectNulls returns an error if a null in the named column would silently be treated as 0. values contains the
// column's data, with width values per row. Padding rows are ignored.
//
// b.Nulls also lists nulls that Options.Fill or a transform has replaced. A nonzero value must be a deliberate
// replacement, so it is accepted.
func RejectNulls[T int | float64](b *batch.Batch, name string, values []T, width int) error {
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

// BooleanCheck warns once if a model divides a boolean column by 255 as if it contained pixels. The scaling cannot be
// fixed, because saved weights depend on it.
type BooleanCheck struct{ warned bool }

// WarnIfBoolean logs a one-time warning if the named uint8 column of b contains booleans. Models must call it when
// they divide the column by 255.
func (c *BooleanCheck) WarnIfBoolean(b *batch.Batch, name string) {
	hasBooleans := b.Kinds[name] == "bool" || b.Layout.IsBool(name) || slices.Contains(b.Traits.Booleans, name)
	if c.warned || !hasBooleans {
		return
	}
	c.warned = true
	slog.Warn("nn: the input column contains booleans, which are stored as uint8 and scaled like pixels, so true becomes 1/255; "+
		"for a new model, convert the column c to float32, for example in pipeline.Config.Transform: "+
		"batch.Values(c.Name, batch.Append([]float32{}, c), c.Shape...)", "column", name)
}
