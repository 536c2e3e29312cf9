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
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// Schema parses the schema at the start of an IPC stream. The caller must first validate it with ipcfile.ReadSchema.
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

// newWholeEncoder returns an encoder that reads a top-level field without flattening it, or nil if a flat column
// already represents the values exactly. For Parquet, original is the field in the writer's Arrow schema; otherwise
// it equals field. If imageNames is set, images keep their file names.
func newWholeEncoder(f *ipcfile.File, field, original arrow.Field, imageNames bool) (*encoder, error) {
	e, err := newEncoder(f, field.Name, field, original)
	if err != nil {
		return nil, err
	}
	if imageNames {
		e.keepFileNames()
	}
	if e.keepsFileName {
		return e, nil
	}
	switch e.tag {
	case value.Null, value.Number, value.Bytes, value.Image:
		return nil, nil
	case value.Text, value.JSON:
		if extension, _ := field.Metadata.GetValue(ipcfile.Extension); (extension == ipcfile.JSONType) == (e.tag == value.JSON) {
			return nil, nil
		}
	case value.List: // lists of uint8 keep the kind Value, because existing indexes record that kind
		item := e.children[0]
		hasNonByteNumbers := item.tag == value.Number && item.numberType != batch.Uint8
		if !e.isFixedSize && hasNonByteNumbers && underlyingType(field.Type) == field.Type {
			return nil, nil
		}
	}
	if feature, _ := f.Feature(field.Name); !feature.Known && isTensor(field.Type) {
		return nil, nil
	}
	return e, nil
}

// isTensor reports whether t is a type that ipcfile.Writer uses for tensors: nested fixed-size lists of numbers or
// booleans, optionally inside one variable-length list.
func isTensor(t arrow.DataType) bool {
	if list, ok := t.(*arrow.ListType); ok {
		t = list.Elem()
	}
	list, ok := t.(*arrow.FixedSizeListType)
	if !ok || list.Len() <= 0 {
		return false
	}
	id := list.Elem().ID()
	if id == arrow.FIXED_SIZE_LIST {
		return isTensor(list.Elem())
	}
	isNumeric := arrow.IsInteger(id) || arrow.IsFloating(id) || id == arrow.FLOAT16
	return isNumeric || id == arrow.BOOL
}

// KeepWhole configures a memory-mapped file so that the columns selected by w are read in place without being
// flattened. isShardFile indicates that shardfeed wrote the file, in which case only image columns and columns with a
// value.Meaning are affected. If imageNames is set, images keep their file names.
func KeepWhole(file *ipcfile.File, w ipcfile.Whole, isShardFile, imageNames bool) error {
	if isShardFile && len(file.Meanings()) == 0 && !imageNames {
		return nil
	}
	err := ipcfile.Guard(func() error {
		stream := bytes.TrimLeft(bytes.TrimPrefix(file.Data, []byte("ARROW1")), "\x00")
		if _, err := ipcfile.ReadSchema(stream, nil); err != nil { // Polars omits the schema's length prefix
			return fmt.Errorf("%w: cannot read the Arrow schema message: %v", ipcfile.ErrEncoding, err)
		}
		schema, err := Schema(stream)
		if err != nil { // see ipcfile.WithOldTypes
			return fmt.Errorf("%w: %v", ipcfile.ErrEncoding, err)
		}
		schema = nameColumns(schema, file)
		keys, err := findRowKeys(file, schema, w, imageNames)
		if err != nil {
			return err
		}
		trees := make([]ipcfile.Tree, schema.NumFields())
		for i, field := range schema.Fields() {
			if k := keys[i]; k != nil {
				trees[i] = ipcfile.Tree{Name: k.name, Read: k.openRecord, Joined: i != k.members[0].index}
				continue
			}
			if isShardFile && !arrow.TypeEqual(field.Type, ipcfile.ImageType) || !w.Keeps(field.Name) {
				continue
			}
			if e, err := newWholeEncoder(file, field, field, imageNames); err != nil {
				return err
			} else if e != nil && file.HasTensors(field.Name) {
				return fmt.Errorf("%w: the tensors in column %q must be decoded to get their declared shape", ipcfile.ErrEncoding, field.Name)
			} else if e != nil {
				trees[i] = ipcfile.Tree{Name: field.Name, Read: e.recordOpener(field.Type)}
			}
		}
		return file.SetTrees(trees)
	})
	if err != nil {
		return file.WrapError(err)
	}
	return nil
}

// recordOpener returns an implementation of ipcfile.Tree.Read, which locates an array of type t in a memory-mapped
// record batch and encodes its rows with e.
func (e *encoder) recordOpener(t arrow.DataType) func(*ipcfile.Nodes) (ipcfile.AddRow, error) {
	return func(nodes *ipcfile.Nodes) (ipcfile.AddRow, error) {
		data, err := nextArray(nodes, t, false)
		// lazy, because building the array reads from disk
		rows := sync.OnceValue(func() arrow.Array { return arrays.MakeFromData(data) })
		return func(to *value.Buffer, row int) { e.add(to, rows(), row) }, err
	}
}

// nextArray returns the next array, of type t, in a memory-mapped record batch, without copying it. isTyped indicates
// that internal/storage/write/typed wrote the array, in which case the null type is supported too.
func nextArray(nodes *ipcfile.Nodes, t arrow.DataType, isTyped bool) (arrow.ArrayData, error) {
	if isTyped && t.ID() == arrow.NULL {
		length, err := nodes.NextNullArray()
		return arrays.NewData(t, length, []*memory.Buffer{nil}, nil, length, 0), err
	}
	if slices.Contains(unmappableTypes, t.ID()) {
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
	var children []arrow.ArrayData
	for _, field := range childFields(t) {
		data, err := nextArray(nodes, field.Type, isTyped)
		if err != nil {
			return nil, err
		}
		children = append(children, data)
	}
	return arrays.NewData(t, length, buffers, children, nulls, 0), nil
}

// unmappableTypes lists the Arrow types that cannot be read in place, because their buffers alone are not sufficient.
// NULL is included because the column may have a different type in other files.
var unmappableTypes = []arrow.Type{
	arrow.NULL, arrow.DICTIONARY, arrow.RUN_END_ENCODED, arrow.EXTENSION, arrow.SPARSE_UNION, arrow.DENSE_UNION,
	arrow.STRING_VIEW, arrow.BINARY_VIEW, arrow.LIST_VIEW, arrow.LARGE_LIST_VIEW,
}

// originalField returns field i of the Arrow schema from which a Parquet file was written. It returns field itself if
// that schema is missing or has no matching field.
func (n *File) originalField(i int, field arrow.Field) arrow.Field {
	if n.OriginalSchema != nil && i < n.OriginalSchema.NumFields() && n.OriginalSchema.Field(i).Name == field.Name {
		return n.OriginalSchema.Field(i)
	}
	return field
}

// wholeColumn returns a column that reads field, which is at index i in the schema, without flattening it. ok is
// false if the field should be flattened instead.
func (n *File) wholeColumn(i int, field arrow.Field, hints *ipcfile.File) (c flatColumn, ok bool, err error) {
	if !n.Whole.Keeps(field.Name) {
		return c, false, nil
	}
	if c.encoder, err = newWholeEncoder(hints, field, n.originalField(i, field), n.ImageNames); c.encoder == nil {
		return c, false, err
	}
	c.Field = batch.Field{Name: field.Name, Type: batch.Uint8, Shape: format.Ragged}
	c.Kind = ipcfile.Value
	c.path = []int{i}
	c.Classes, err = hints.Classes(field.Name)
	return c, true, err
}

// isFlat reports whether the file's columns are unaffected by format.Mode.Whole and format.Options.ImageNames. It
// also checks the columns that are not read, because they affect shard boundaries.
func (n *File) isFlat(schema *arrow.Schema, hints *ipcfile.File) bool {
	for i, field := range schema.Fields() {
		if e, err := newWholeEncoder(hints, field, n.originalField(i, field), true); e != nil || err != nil {
			return false
		}
	}
	keys, err := findRowKeys(hints, schema, ipcfile.Whole{All: true}, true)
	isImage := func(c flatColumn) bool { return c.Kind == ipcfile.Image } // see flatColumn.isWhole
	return err == nil && len(keys) == 0 && !slices.ContainsFunc(n.columns, isImage)
}
