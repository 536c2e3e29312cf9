package arrow

import (
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	"github.com/apache/arrow/go/v15/arrow/memory"
)

// structFields returns the fields of t if it is a struct or a (possibly nested) list of structs, and nil otherwise.
// For a list, each field's type is wrapped in the same list type.
func structFields(t arrow.DataType) []arrow.Field {
	switch t := t.(type) {
	case *arrow.StructType:
		return t.Fields()
	case *arrow.ListType, *arrow.LargeListType, *arrow.FixedSizeListType:
		fields := structFields(t.(arrow.ListLikeType).Elem())
		for i := range fields {
			fields[i].Type = withItemType(t, fields[i].Type)
		}
		return fields
	}
	return nil
}

// pathNames converts path, a sequence of struct field indices within field, to field names. The result starts with
// field.Name, and contains "" for each list level, as in ipcfile.Paths.
func pathNames(field arrow.Field, path []int) []string {
	names := []string{field.Name}
	for t := field.Type; len(path) > 0; {
		if s, ok := t.(*arrow.StructType); ok {
			names = append(names, s.Field(path[0]).Name)
			t = s.Field(path[0]).Type
			path = path[1:]
		} else {
			names, t = append(names, ""), t.(arrow.ListLikeType).Elem()
		}
	}
	return names
}

// withItemType returns a list type of the same kind as t (fixed-size, large or regular), with items as its element
// type.
func withItemType(t, items arrow.DataType) arrow.DataType {
	switch t := t.(type) {
	case *arrow.FixedSizeListType:
		return arrow.FixedSizeListOf(t.Len(), items)
	case *arrow.LargeListType:
		return arrow.LargeListOf(items)
	}
	return arrow.ListOf(items)
}

// extractField returns field i of the struct array a. If a contains lists of structs, the result contains lists of
// that field.
func extractField(a arrow.Array, i int) arrow.Array {
	if s, ok := a.(*arrays.Struct); ok {
		return s.Field(i)
	}
	d := a.Data()
	items := arrays.MakeFromData(d.Children()[0])
	field := propagateNulls(items, extractField(items, i).Data())
	return arrays.MakeFromData(arrays.NewData(
		withItemType(a.DataType(), field.DataType()),
		d.Len(), d.Buffers(), []arrow.ArrayData{field}, d.NullN(), d.Offset(),
	))
}

// propagateNulls returns field, a child array of structs, with a null wherever the parent struct is null.
func propagateNulls(structs arrow.Array, field arrow.ArrayData) arrow.ArrayData {
	if structs.NullN() == 0 || len(field.Buffers()) == 0 { // a field without buffers is already all null
		return field
	}
	a := arrays.MakeFromData(field)
	first := field.Offset()
	nulls := 0
	valid := make([]byte, bitutil.BytesForBits(int64(first+a.Len())))
	for i := range a.Len() {
		if structs.IsValid(i) && a.IsValid(i) {
			bitutil.SetBit(valid, first+i)
		} else {
			nulls++
		}
	}
	buffers := slices.Clone(field.Buffers())
	buffers[0] = memory.NewBufferBytes(valid)
	if field.DataType().ID() == arrow.DICTIONARY {
		return arrays.NewDataWithDictionary(field.DataType(), field.Len(), buffers, nulls, first, field.Dictionary().(*arrays.Data))
	}
	return arrays.NewData(field.DataType(), field.Len(), buffers, field.Children(), nulls, first)
}
