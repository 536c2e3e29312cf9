// Package columns validates the batch columns that a model reads. It is shared by the CPU and GPU models.
package columns

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
)

// Require returns an error unless b has the named column. The error mentions setting, a description of the struct
// field that selects the column. The description should name the struct type, because the user may only have a
// backend.Classifier, which has no fields.
func Require(b *batch.Batch, name, setting string) error {
	for _, f := range b.Layout.Fields() {
		if f.Name == name {
			if b.Traits.OnColumnRead != nil { // a model on a GPU does not call b.Column
				b.Traits.OnColumnRead(name)
			}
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

const conversionAdvice = "convert the column c to float32, for example in pipeline.Config.Transform: " +
	"batch.Values(c.Name, batch.Append([]float32{}, c), c.Shape...)"

// Uint8Scaling decides whether a model divides its uint8 input by 255.
type Uint8Scaling struct{ warned bool }

// IsScaled reports whether the named uint8 column of b is divided by 255. Pixels are, and booleans are not. The first
// training pass records the choice in model, because the weights depend on it from then on. Booleans are an error for
// imported weights, because nothing tells which value those expect.
func (s *Uint8Scaling) IsScaled(model *modelstate.Param, b *batch.Batch, name string, train bool) (bool, error) {
	hasBooleans := b.Kinds[name] == "bool" || b.Layout.IsBool(name) || slices.Contains(b.Traits.Booleans, name)
	input := model.Uint8
	if input == modelstate.Imported && hasBooleans {
		return false, fmt.Errorf("input column %q contains booleans, but the imported weights do not record whether true is 1, "+
			"as in PyTorch, or 1/255, as in shardfeed before v0.13.0; for 1, "+conversionAdvice+
			"; for 1/255, read the original checkpoint with checkpoint.Load, or also divide the values by 255", name)
	}
	if input == modelstate.Undecided || input == modelstate.Imported {
		input = modelstate.Scaled
		if hasBooleans {
			input = modelstate.Booleans
		}
		if train {
			model.Uint8 = input
		}
	}
	if input == modelstate.Scaled && hasBooleans && !s.warned {
		s.warned = true
		slog.Warn("nn: the input column contains booleans, and true becomes 1/255, as the checkpoints of releases before v0.13.0 expect; "+
			"if the weights expect 1, "+conversionAdvice, "column", name)
	}
	return input == modelstate.Scaled, nil
}
