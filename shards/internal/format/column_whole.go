package format

import (
	"context"
	"path"
	"slices"
	"sync/atomic"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

type wholeKey struct{}

// KeepingWhole returns a context in which some columns aren't flattened. Those of Arrow and
// Parquet get the kind Value, and objects stay JSON.
func KeepingWhole(ctx context.Context, w ipcfile.Whole) context.Context {
	return context.WithValue(ctx, wholeKey{}, w)
}

func wholeIn(ctx context.Context) ipcfile.Whole {
	w, _ := ctx.Value(wholeKey{}).(ipcfile.Whole)
	return w
}

type nestedKey struct{}

// WatchNested returns a context in which seen is set if JSON has a value whose column may change
// with KeepingWhole: an object or a null.
func WatchNested(ctx context.Context, seen *atomic.Bool) context.Context {
	return context.WithValue(ctx, nestedKey{}, seen)
}

// Flat reports whether KeepingWhole is sure to have no effect on some files of the format.
func (f *Format) Flat(files []source.File) bool {
	if f == &images {
		return !slices.ContainsFunc(files, func(file source.File) bool { return slices.Contains(f.With, path.Base(file.Name)) })
	}
	return slices.Contains([]*Format{&csvs, &tables, &npy, &npz, &idx, &tokens, &tfrecords}, f)
}

// encode sets the rows of a column of the kind Value.
func encode(c Column, add func(to *value.Buffer, row int)) Column {
	var values value.Buffer
	c.Offsets = make([]int32, c.Rows+1)
	for i := range c.Rows {
		add(&values, i)
		c.Offsets[i+1] = int32(len(values))
	}
	c.Data = values
	return c
}

// asValues returns lists or JSON as the rows of a column of the kind Value.
func asValues(c Column) batch.Column {
	first := 0
	var null value.Nulls
	if c.NullValues != nil {
		null = func(i, n int) bool { return n == 1 && c.NullValues[first+i] }
	}
	return encode(c, func(to *value.Buffer, row int) {
		to.Row(c.Column, string(c.Kind), row, null)
		first += len(c.Row(row).Data) / c.Type.Size()
	}).Column
}

// wholeColumn returns the column for field i of a schema, or false if that is to be flattened.
func (n *arrowParts) wholeColumn(i int, field arrow.Field, hints *ipcfile.File) (c flat, ok bool, err error) {
	if !n.whole.Keeps(field.Name) {
		return c, false, nil
	}
	written := field.Type
	if n.written != nil && i < n.written.NumFields() && n.written.Field(i).Name == field.Name {
		written = n.written.Field(i).Type
	}
	if c.encoder, err = wholeEncoder(hints, field, written); c.encoder == nil {
		return c, false, err
	}
	c.Field, c.Kind, c.path = batch.Field{Name: field.Name, Type: batch.Uint8, Shape: ragged}, ipcfile.Value, []int{i}
	c.Classes, err = hints.Classes(field.Name)
	return c, true, err
}
