package mapped

import (
	"errors"
	"maps"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// WriteBatch appends the rows of a batch with their nulls, but not the padding samples.
func (w *Writer) WriteBatch(b *batch.Batch) error {
	if b == nil || b.Slab == nil && b.Bytes() > 0 {
		return errors.New("shards: WriteBatch got a batch that is nil, released, or in device memory")
	}
	var columns []batch.Column
	var nulls []ipcfile.Null
	kinds := map[string]string{}
	for i, f := range b.Layout.Fields() {
		columns = append(columns, b.Layout.At(b.Slab, i))
		nulls = append(nulls, masksOf(&columns[i], b.Nulls[f.Name]))
		if kind := b.Kinds[f.Name]; kind != "" {
			kinds[f.Name] = kind
		}
	}
	if w.index.Schema == nil {
		maps.Copy(kinds, w.Config.Kinds)
		w.Config.Kinds = kinds
	}
	if err := w.check(columns); err != nil {
		return err
	}
	if b.Padded > 0 {
		columns, nulls = w.slice(columns, nulls, 0, b.Rows())
	}
	return w.Write(columns, nulls)
}

// masksOf returns the nulls of a column's rows in the form that files have.
func masksOf(c *batch.Column, nulls []batch.Null) (masks ipcfile.Null) {
	for row, null := range nulls {
		if null.Row {
			masks.Rows = extend(masks.Rows, c.Rows)
			masks.Rows[row] = true
		}
		if null.Values != nil {
			masks.Values = extend(masks.Values, valuesBefore(c, c.Rows))
			copy(masks.Values[valuesBefore(c, row):valuesBefore(c, row+1)], null.Values)
		}
	}
	return masks
}
