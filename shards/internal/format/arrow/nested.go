package arrow

import (
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/bitutil"
	"github.com/apache/arrow/go/v15/arrow/memory"
)

// fieldsOf returns the fields of a struct. If it is in lists, so are they.
func fieldsOf(t arrow.DataType) []arrow.Field {
	switch t := t.(type) {
	case *arrow.StructType:
		return t.Fields()
	case *arrow.ListType, *arrow.LargeListType, *arrow.FixedSizeListType:
		fields := fieldsOf(t.(arrow.ListLikeType).Elem())
		for i := range fields {
			fields[i].Type = listLike(t, fields[i].Type)
		}
		return fields
	}
	return nil
}

// namesOf returns the path to a field in structs, as ipcfile.Paths has it.
func namesOf(field arrow.Field, path []int) []string {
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

// listLike returns the type of lists that are like those of another type, with other items.
func listLike(t, items arrow.DataType) arrow.DataType {
	switch t := t.(type) {
	case *arrow.FixedSizeListType:
		return arrow.FixedSizeListOf(t.Len(), items)
	case *arrow.LargeListType:
		return arrow.LargeListOf(items)
	}
	return arrow.ListOf(items)
}

// fieldOf returns field i of structs, which may be in lists.
func fieldOf(a arrow.Array, i int) arrow.Array {
	if s, ok := a.(*arrays.Struct); ok {
		return s.Field(i)
	}
	d := a.Data()
	items := arrays.MakeFromData(d.Children()[0])
	field := withNullsOf(items, fieldOf(items, i).Data())
	return arrays.MakeFromData(arrays.NewData(listLike(a.DataType(), field.DataType()), d.Len(), d.Buffers(), []arrow.ArrayData{field}, d.NullN(), d.Offset()))
}

// withNullsOf returns the values of a field. If a struct is null, so is its field.
func withNullsOf(structs arrow.Array, field arrow.ArrayData) arrow.ArrayData {
	if structs.NullN() == 0 || len(field.Buffers()) == 0 { // the field is always null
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
