package view

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/stream"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// In a JSON file, a list of true and false is read as JSON text. This file lets packing use such a column as a mask,
// by converting it to the lists of booleans that other formats give.

// findJSONMasks returns the stored columns of JSON text that packing may need as masks.
func (t *sourceTable) findJSONMasks() (names []string) {
	if t.isTransformed() { // the transform returns the masks
		return nil
	}
	for _, c := range t.storedColumns {
		if c.Kind != "json" || t.keepsColumn(c.Name) || slices.Contains(t.irregularArrays, c.Name) {
			continue
		}
		if c.Name == t.lossMask || c.Name == attentionMask || t.mayHaveOtherMask() && looksLikeLossMask(c.Name) {
			names = append(names, c.Name)
		}
	}
	return names
}

// describeJSONMasks returns columns with the kind that t.jsonMasks have after their conversion.
func (t *sourceTable) describeJSONMasks(columns []storage.Column) []storage.Column {
	if len(t.jsonMasks) == 0 {
		return columns
	}
	columns = slices.Clone(columns)
	for i, c := range columns {
		if slices.Contains(t.jsonMasks, c.Name) {
			columns[i].Kind = "bool"
		}
	}
	return columns
}

// decodeJSONMasks converts the columns of t.jsonMasks in place. Other JSON than a mask is an error only in a column
// that must be the loss mask.
func (t *sourceTable) decodeJSONMasks(columns []batch.Column, name func(row int) string) error {
	for i, c := range columns {
		if !slices.Contains(t.jsonMasks, c.Name) || !c.Field.Equal(bytesField(c.Name)) {
			continue
		}
		row, err := document.DecodeJSONMask(&columns[i], t.opts.MaxLength)
		if err != nil && (c.Name == t.lossMask || answerMaskName().MatchString(c.Name)) {
			return fault.Optionf("pipeline: %s: %w; correct the row, or %s", name(row), err, t.removalAdvice())
		}
	}
	return nil
}

// readWithJSONMasks reads the rows of step from a table of files, and converts the columns of t.jsonMasks.
func (t *sourceTable) readWithJSONMasks(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	b, err := t.Read(ctx, step)
	if err != nil {
		return nil, err
	}
	if err := t.decodeJSONMasks(stream.ColumnsOf(b), t.rowNamer(step.Samples)); err != nil {
		b.Release()
		return nil, err
	}
	return b, nil
}
