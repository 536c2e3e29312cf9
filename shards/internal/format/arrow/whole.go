package arrow

import (
	"bytes"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Schema returns the schema at the start of a stream. ipcfile.ReadSchema must have checked it.
func Schema(stream []byte) (schema *arrow.Schema, err error) {
	err = ipcfile.Guard(func() error {
		reader, err := ipc.NewReader(bytes.NewReader(stream), ipc.WithAllocator(&limitedAllocator{}))
		if err == nil {
			schema = reader.Schema()
		}
		return err
	})
	return schema, err
}

// wholeEncoder returns the encoder for a top-level field, or nil if a flat column has its values
// exactly. written is the field before it was written to Parquet, or else the same.
func wholeEncoder(f *ipcfile.File, field, written arrow.Field, imageNames bool) (*encoder, error) {
	e, err := newEncoder(f, field.Name, field, written)
	if err != nil {
		return nil, err
	}
	if imageNames {
		e.keepNames()
	}
	if e.named {
		return e, nil
	}
	switch e.tag {
	case value.Null, value.Number, value.Bytes, value.Image:
		return nil, nil
	case value.Text, value.JSON:
		if extension, _ := field.Metadata.GetValue(ipcfile.Extension); (extension == ipcfile.JSONType) == (e.tag == value.JSON) {
			return nil, nil
		}
	case value.List: // indexes have stored that a list of uint8 has the kind Value
		if of := e.below[0]; !e.fixed && of.tag == value.Number && of.number != batch.Uint8 && stripped(field.Type) == field.Type {
			return nil, nil
		}
	}
	if feature, _ := f.Feature(field.Name); !feature.Known && isTensor(field.Type) {
		return nil, nil
	}
	return e, nil
}

// isTensor reports whether ipcfile.Writer stores tensors with this type. Their first dimension may vary.
func isTensor(t arrow.DataType) bool {
	if list, ok := t.(*arrow.ListType); ok {
		t = list.Elem()
	}
	list, ok := t.(*arrow.FixedSizeListType)
	if !ok || list.Len() <= 0 {
		return false
	}
	id := list.Elem().ID()
	return arrow.IsInteger(id) || arrow.IsFloating(id) || id == arrow.FLOAT16 || id == arrow.BOOL || id == arrow.FIXED_SIZE_LIST && isTensor(list.Elem())
}

// KeepWhole applies format.Mode.Whole to a memory-mapped file, whose columns are then read in place.
// own says that it is one of our shards, whose columns are flat unless they have a meaning. imageNames is
// format.Options.ImageNames.
func KeepWhole(file *ipcfile.File, w ipcfile.Whole, own, imageNames bool) error {
	if own && len(file.Meanings()) == 0 && !imageNames {
		return nil
	}
	err := ipcfile.Guard(func() error {
		stream := bytes.TrimLeft(bytes.TrimPrefix(file.Data, []byte("ARROW1")), "\x00")
		if _, err := ipcfile.ReadSchema(stream, nil); err != nil { // Polars leaves out its length
			return fmt.Errorf("%w: cannot read the Arrow schema message: %v", ipcfile.ErrEncoding, err)
		}
		schema, err := Schema(stream)
		if err != nil { // see ipcfile.WithOldTypes
			return fmt.Errorf("%w: %v", ipcfile.ErrEncoding, err)
		}
		keys, err := keysOf(file, schema, w, imageNames)
		if err != nil {
			return err
		}
		trees := make([]ipcfile.Tree, schema.NumFields())
		for i, field := range schema.Fields() {
			if k := keys[i]; k != nil {
				trees[i] = ipcfile.Tree{Name: k.name, Read: k.inRecord, Joined: i != k.members[0].index}
				continue
			}
			if own && !arrow.TypeEqual(field.Type, ipcfile.ImageType) || !w.Keeps(field.Name) {
				continue
			}
			if e, err := wholeEncoder(file, field, field, imageNames); err != nil {
				return err
			} else if e != nil {
				trees[i] = ipcfile.Tree{Name: field.Name, Read: e.inRecord(field.Type)}
			}
		}
		return file.SetTrees(trees)
	})
	if err != nil {
		return file.Err(err)
	}
	return nil
}

// inRecord returns the function for Tree.Read.
func (e *encoder) inRecord(t arrow.DataType) func(*ipcfile.Nodes) (ipcfile.AddRow, error) {
	return func(nodes *ipcfile.Nodes) (ipcfile.AddRow, error) {
		data, err := nextArray(nodes, t, false)
		rows := sync.OnceValue(func() arrow.Array { return arrays.MakeFromData(data) }) // which reads from the disk
		return func(to *value.Buffer, row int) { e.add(to, rows(), row) }, err
	}
}

// nextArray returns the next array of a record batch, without a copy. isTyped says that package typed has
// written it.
func nextArray(nodes *ipcfile.Nodes, t arrow.DataType, isTyped bool) (arrow.ArrayData, error) {
	if isTyped && t.ID() == arrow.NULL {
		length, err := nodes.NextOfNulls()
		return arrays.NewData(t, length, []*memory.Buffer{nil}, nil, length, 0), err
	}
	if slices.Contains(notInPlace, t.ID()) {
		return nil, fmt.Errorf("%w: Arrow type %v cannot be read directly from a memory-mapped file",
			ipcfile.ErrEncoding, t)
	}
	length, nulls, stored, err := nodes.Next(len(t.Layout().Buffers))
	if err != nil {
		return nil, err
	}
	buffers := make([]*memory.Buffer, len(stored))
	for i, data := range stored {
		if i > 0 || nulls > 0 {
			buffers[i] = memory.NewBufferBytes(data)
		}
	}
	var below []arrow.ArrayData
	for _, field := range fieldsIn(t) {
		data, err := nextArray(nodes, field.Type, isTyped)
		if err != nil {
			return nil, err
		}
		below = append(below, data)
	}
	return arrays.NewData(t, length, buffers, below, nulls, 0), nil
}

// notInPlace are the types that need more than their own buffers. Other files may have another
// type instead of NULL.
var notInPlace = []arrow.Type{
	arrow.NULL, arrow.DICTIONARY, arrow.RUN_END_ENCODED, arrow.EXTENSION, arrow.SPARSE_UNION, arrow.DENSE_UNION,
	arrow.STRING_VIEW, arrow.BINARY_VIEW, arrow.LIST_VIEW, arrow.LARGE_LIST_VIEW,
}

// written returns field i of a schema as it was before it was written to Parquet.
func (n *File) written(i int, field arrow.Field) arrow.Field {
	if n.Written != nil && i < n.Written.NumFields() && n.Written.Field(i).Name == field.Name {
		return n.Written.Field(i)
	}
	return field
}

// wholeColumn returns the column for field i of a schema, or false if that is to be flattened.
func (n *File) wholeColumn(i int, field arrow.Field, hints *ipcfile.File) (c flatColumn, ok bool, err error) {
	if !n.Whole.Keeps(field.Name) {
		return c, false, nil
	}
	if c.encoder, err = wholeEncoder(hints, field, n.written(i, field), n.ImageNames); c.encoder == nil {
		return c, false, err
	}
	c.Field = batch.Field{Name: field.Name, Type: batch.Uint8, Shape: format.Ragged}
	c.Kind = ipcfile.Value
	c.path = []int{i}
	c.Classes, err = hints.Classes(field.Name)
	return c, true, err
}

// isFlat returns format.Part.Flat. Columns that aren't read count too, since they affect the boundaries of shards.
func (n *File) isFlat(schema *arrow.Schema, hints *ipcfile.File) bool {
	for i, field := range schema.Fields() {
		if e, err := wholeEncoder(hints, field, n.written(i, field), true); e != nil || err != nil {
			return false
		}
	}
	keys, err := keysOf(hints, schema, ipcfile.Whole{All: true}, true)
	isImage := func(c flatColumn) bool { return c.Kind == ipcfile.Image } // see flatColumn.whole
	return err == nil && len(keys) == 0 && !slices.ContainsFunc(n.columns, isImage)
}
