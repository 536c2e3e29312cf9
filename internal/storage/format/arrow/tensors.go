package arrow

// Extension types such as fixed_shape_tensor store each tensor as a flat list. This file converts their fields and arrays
// to nested fixed-size lists, which is how the rest of this package represents tensors.

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// A reshaper converts an array that contains flat tensors.
type reshaper func(arrow.Array) (arrow.Array, error)

// reshapeTensors makes n read the tensors in schema with their declared shapes, and returns the resulting schema.
func (n *File) reshapeTensors(notes note.Sink, schema *arrow.Schema, hints *ipcfile.File) *arrow.Schema {
	if n.Set != nil && n.Set.Choice.TrustsIndex { // the index has stored the flat type
		return schema
	}
	var fields, originals []arrow.Field
	var reshapers []reshaper
	for i := range schema.NumFields() {
		field := schema.Field(i)
		if !hints.HasTensors(field.Name) {
			continue
		}
		if fields == nil {
			fields, reshapers = schema.Fields(), make([]reshaper, schema.NumFields())
			for k, f := range fields {
				originals = append(originals, n.originalField(k, f))
			}
		}
		original := originals[i]
		fields[i], reshapers[i] = reshapeField(field.Name, field, original)
		originals[i], _ = reshapeField(field.Name, original, original)
	}
	if fields == nil {
		return schema
	}
	if slices.ContainsFunc(hints.Names(), func(name string) bool { return n.Wanted.Has(name) && hints.HasTensors(name) }) {
		notes.Correct(correction.TensorShapes)
	}
	read := n.Read
	n.Read = func(ctx context.Context, part int, chosen ipcfile.FieldMask, use func([]arrow.Array, int) error) error {
		return read(ctx, part, chosen, func(columns []arrow.Array, row int) error {
			columns = slices.Clone(columns)
			if err := ipcfile.Guard(func() error { return reshapeAll(columns, reshapers) }); err != nil {
				return n.ErrInRow(err, row)
			}
			return use(columns, row)
		})
	}
	metadata := schema.Metadata()
	n.OriginalSchema = arrow.NewSchema(originals, nil)
	return arrow.NewSchema(fields, &metadata)
}

// reshapeAll replaces each of columns with the result of its reshaper, which may be nil. Columns that are not read have
// the null type, and are left unchanged.
func reshapeAll(columns []arrow.Array, reshapers []reshaper) (err error) {
	for i, reshape := range reshapers {
		if reshape == nil || columns[i].DataType().ID() == arrow.NULL {
			continue
		}
		if columns[i], err = reshape(columns[i]); err != nil {
			return err
		}
	}
	return nil
}

// reshapeField returns field with its tensors as nested lists, and the reshaper for its arrays, which is nil if it has
// no tensors. original provides the extension types; see newEncoder. column is used in errors.
func reshapeField(column string, field, original arrow.Field) (arrow.Field, reshaper) {
	children, originalChildren := slices.Clone(childFields(field.Type)), childFields(original.Type)
	if _, canRebuild := withChildren(field.Type, children); !canRebuild || len(children) != len(originalChildren) {
		return field, nil
	}
	extension, _ := original.Metadata.GetValue(ipcfile.Extension)
	parameters, _ := original.Metadata.GetValue(ipcfile.ExtensionData)
	if t, ok := ipcfile.ParseTensor(extension, parameters); ok && field.Type.ID() != arrow.STRUCT {
		field.Type, field.Metadata = tensorType(t, children[0].Type), withoutExtension(field.Metadata)
		return field, func(a arrow.Array) (arrow.Array, error) { return reshapeLists(column, a.(arrays.ListLike), t) }
	}
	reshapers := make([]reshaper, len(children))
	for i := range children {
		children[i], reshapers[i] = reshapeField(column, children[i], originalChildren[i])
	}
	if !slices.ContainsFunc(reshapers, func(r reshaper) bool { return r != nil }) {
		return field, nil
	}
	field.Type, _ = withChildren(field.Type, children)
	return field, func(a arrow.Array) (arrow.Array, error) { return reshapeChildren(a.Data(), reshapers) }
}

// withChildren returns the struct or list type t with other child fields. ok is false for any other type.
func withChildren(t arrow.DataType, children []arrow.Field) (_ arrow.DataType, ok bool) {
	switch t := t.(type) {
	case *arrow.StructType:
		return arrow.StructOf(children...), true
	case *arrow.ListType:
		return arrow.ListOfField(children[0]), true
	case *arrow.LargeListType:
		return arrow.LargeListOfField(children[0]), true
	case *arrow.FixedSizeListType:
		if t.Len() > 0 {
			return arrow.FixedSizeListOfField(t.Len(), children[0]), true
		}
	}
	return t, false
}

func withoutExtension(m arrow.Metadata) arrow.Metadata {
	pairs := m.ToMap()
	delete(pairs, ipcfile.Extension)
	delete(pairs, ipcfile.ExtensionData)
	return arrow.MetadataFrom(pairs)
}

// reshapeChildren applies reshapers to the children of a struct or list array.
func reshapeChildren(parent arrow.ArrayData, reshapers []reshaper) (arrow.Array, error) {
	var children []arrow.Array
	for _, child := range parent.Children() {
		children = append(children, arrays.MakeFromData(child))
	}
	if err := reshapeAll(children, reshapers); err != nil {
		return nil, err
	}
	fields, data := slices.Clone(childFields(parent.DataType())), make([]arrow.ArrayData, len(children))
	for i, child := range children {
		fields[i].Type, data[i] = child.DataType(), child.Data()
	}
	typ, _ := withChildren(parent.DataType(), fields)
	return arrays.MakeFromData(arrays.NewData(typ, parent.Len(), parent.Buffers(), data, parent.NullN(), parent.Offset())), nil
}

// logicalShape returns the shape of t after its permutation.
func logicalShape(t ipcfile.Tensor) []int {
	shape := slices.Clone(t.Shape)
	for i, axis := range t.Permutation {
		shape[i] = t.Shape[axis]
	}
	return shape
}

// tensorType returns the nested fixed-size lists that represent tensors of item.
func tensorType(t ipcfile.Tensor, item arrow.DataType) arrow.DataType {
	for _, n := range slices.Backward(logicalShape(t)) {
		item = arrow.FixedSizeListOf(int32(n), item)
	}
	return item
}

// reshapeLists converts each list of a to a tensor. It copies the values only if they are permuted, or if a row is null.
func reshapeLists(column string, a arrays.ListLike, t ipcfile.Tensor) (arrow.Array, error) {
	null := addNulls(nil, a)
	items, err := listItems(a, null, t.Size(), nil)
	if err != nil {
		return nil, err
	} else if items == nil {
		return nil, fmt.Errorf("column %q declares tensors of shape %v, but not all of its lists have %d values; "+
			"write the file again, or select other columns with Options.Columns", column, t.Shape, t.Size())
	}
	data := items.Data()
	if t.Permutation != nil {
		if data, err = permuteItems(data, t); err != nil {
			return nil, fmt.Errorf("column %q: %w", column, err)
		}
	}
	for axis, n := range slices.Backward(logicalShape(t)) {
		validity, numNulls := []*memory.Buffer{nil}, 0
		if axis == 0 && null != nil {
			validity[0], numNulls = validityOf(null), countTrue(null)
		}
		data = arrays.NewData(arrow.FixedSizeListOf(int32(n), data.DataType()), data.Len()/n, validity, []arrow.ArrayData{data}, numNulls, 0)
	}
	return arrays.MakeFromData(data), nil
}

func validityOf(null []bool) *memory.Buffer {
	bits := make([]byte, (len(null)+7)/8)
	for i, isNull := range null {
		bitutil.SetBitTo(bits, i, !isNull)
	}
	return memory.NewBufferBytes(bits)
}

// permuteItems returns the values of consecutive tensors in the row-major order of their logical shape.
func permuteItems(items arrow.ArrayData, t ipcfile.Tensor) (arrow.ArrayData, error) {
	if _, kind := valueType(items.DataType()); kind != ipcfile.Number && kind != ipcfile.Bool || underlyingType(items.DataType()) != items.DataType() {
		return nil, fmt.Errorf("permuted tensors of type %v are not supported; write them without a permutation", items.DataType())
	}
	if items.Len() == 0 {
		return items, nil
	}
	width := items.DataType().(arrow.FixedWidthDataType).BitWidth()
	if items.Buffers()[1].Len() < ((items.Offset()+items.Len())*width+7)/8 {
		return nil, fmt.Errorf("the Arrow data is corrupt: a buffer is too small for %d values", items.Len())
	}
	sources := []int{0} // the stored position of each value of a tensor
	for _, axis := range t.Permutation {
		stride := ipcfile.Tensor{Shape: t.Shape[axis+1:]}.Size()
		next := make([]int, 0, len(sources)*t.Shape[axis])
		for _, first := range sources {
			for i := range t.Shape[axis] {
				next = append(next, first+i*stride)
			}
		}
		sources = next
	}
	permute := func(buffer *memory.Buffer, width int) *memory.Buffer {
		from, to, size := buffer.Bytes(), make([]byte, (items.Len()*width+7)/8), width/8
		for first := 0; first < items.Len(); first += len(sources) {
			for i, source := range sources {
				if source += items.Offset() + first; width == 1 {
					bitutil.SetBitTo(to, first+i, bitutil.BitIsSet(from, source))
				} else {
					copy(to[(first+i)*size:], from[source*size:][:size])
				}
			}
		}
		return memory.NewBufferBytes(to)
	}
	buffers := []*memory.Buffer{nil, permute(items.Buffers()[1], width)}
	numNulls := arrays.MakeFromData(items).NullN()
	if numNulls > 0 {
		buffers[0] = permute(items.Buffers()[0], 1)
	}
	return arrays.NewData(items.DataType(), items.Len(), buffers, nil, numNulls, 0), nil
}
