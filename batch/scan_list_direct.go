package batch

import (
	"reflect"
	"strings"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/encoding/jsontext"
)

// This file is the fast path of scanList, for a slice of structs whose fields are strings, numbers, bools, times or
// tensors. It stores each value directly in its struct, instead of building one slice per field first.
//
// The fast path reports no errors. It leaves any row that it cannot decode to the general code. Decoding a row twice
// is safe, because the fast path never calls the methods of the user's types.

// A fastPathField decodes one column into the same field of every struct in a slice.
type fastPathField struct {
	*scanner       // the field's leaf scanner
	isString  bool // each row of the column is a JSON list of strings; otherwise it is a list of numbers or tensors
	skipsNull bool // a null leaves the field zero, and has no other effect

	isCopyable     bool    // the structs are contiguous, and the field is a number of the column's type
	offset, stride uintptr // if isCopyable, the field's offset in its struct, and the size of the struct
}

// buildFastPath returns one fastPathField per child of s, or nil if the fast path does not support s.
func (s *scanner) buildFastPath() (fields []fastPathField) {
	list := indirect(s.typ)
	if list.Kind() != reflect.Slice || indirect(list.Elem()).Kind() != reflect.Struct {
		return nil
	}
	hasPointers := list.Elem().Kind() == reflect.Pointer // an element is then nil if all its fields are null
	for _, child := range s.children {
		structField := indirect(list.Elem()).Field(child.index)
		t := structField.Type
		if !child.supportsFastPath(indirect(t)) {
			return nil
		}
		field := fastPathField{scanner: child, isString: child.isByteStringColumn()}
		if isPlainNumber(t) && child.numbers.isPlainConversion(t) {
			field.isCopyable = !hasPointers && rawBytes(reflect.New(t).Elem(), child.values.Type) != nil
			field.offset, field.stride = structField.Offset, list.Elem().Size()
		}
		omitsNull := child.omitEmpty && !child.hasFillValueOption
		field.skipsNull = !hasPointers && (canBeNil(t) || omitsNull)
		fields = append(fields, field)
	}
	return fields
}

// supportsFastPath reports whether a fastPathField can store each item of the column's lists in a value of type t.
func (s *scanner) supportsFastPath(t reflect.Type) bool {
	isCompatibleColumn := s.isLeaf() && s.set != nil
	if !isCompatibleColumn || t.Kind() == reflect.Pointer {
		return false
	}
	if s.isByteStringColumn() {
		isPlainString := t.Kind() == reflect.String && !hasCustomEncoding(t)
		isPlainJSON := s.columnKind == "json" && len(s.encodings) == 0 // binary values would need base64 decoding
		return isPlainString && isPlainJSON
	}
	item, depth := innermostElem(t)
	isTime := item == timeType || item == durationType
	hasSameDepth := len(s.values.Shape) == 1+depth
	return hasSameDepth && (isTime || isPlainNumber(item))
}

// scanListFast decodes a row into the nil slice dst, and reports whether it succeeded. If not, dst stays nil.
func (s *scanner) scanListFast(dst reflect.Value, row int) bool {
	for k, field := range s.fastPathFields {
		earlierLength := dst.Len()
		length, ok := field.store(dst, row)
		lengthsDiffer := k > 0 && length != earlierLength
		if !ok || lengthsDiffer {
			dst.SetZero()
			return false
		}
	}
	if dst.IsNil() {
		dst.Set(reflect.MakeSlice(dst.Type(), 0, 0)) // an empty list gives an empty slice; only null gives nil
	}
	dst.SetCap(dst.Len())
	return true
}

// store sets the field of dst[i] to item i of a row's list, extending dst as needed. It returns the list's length.
func (f fastPathField) store(dst reflect.Value, row int) (length int, ok bool) {
	switch {
	case f.isNull(row):
		return 0, false
	case f.isString:
		return f.storeStrings(dst, f.rowData(row))
	case f.isCopyable && f.nullMask(row) == nil:
		return f.copyNumbers(dst, f.rowData(row)), true
	}
	return f.storeNumbers(dst, row)
}

// rowData is a faster f.values.Row(row).Data, for a column whose rows have one dimension.
func (f fastPathField) rowData(row int) []byte {
	c, size := &f.values, f.values.Type.Size()
	if c.Ragged() {
		return c.Data[int(c.Offsets[row])*size : int(c.Offsets[row+1])*size]
	}
	return c.Data[row*c.Shape[0]*size:][:c.Shape[0]*size]
}

// copyNumbers implements store for numbers that need no conversion.
func (f fastPathField) copyNumbers(dst reflect.Value, data []byte) (length int) {
	size := f.values.Type.Size()
	length = len(data) / size
	extendSlice(dst, length)
	structs := dst.UnsafePointer()
	for i := range length {
		target := unsafe.Add(structs, uintptr(i)*f.stride+f.offset)
		copy(unsafe.Slice((*byte)(target), size), data[i*size:])
	}
	return length
}

// storeNumbers implements store for any numeric column.
func (f fastPathField) storeNumbers(dst reflect.Value, row int) (length int, ok bool) {
	items, nulls := f.values.Row(row), f.nullMask(row)
	size := items.Type.Size()
	f.numbers.wasText = f.isFromTextFile(row)
	extendSlice(dst, items.Rows)
	for i := range items.Rows {
		var err error
		switch target := f.fieldValue(dst.Index(i)); {
		case len(items.Shape) > 0:
			firstValue := min(i*items.Values(), len(nulls))
			err = f.numbers.setList(target, items.Row(i), nulls[firstValue:])
		case i < len(nulls) && nulls[i]:
			if !f.skipsNull {
				return 0, false
			}
		default:
			err = f.numbers.set(target, items.Data[i*size:][:size])
		}
		if err != nil {
			return 0, false
		}
	}
	return items.Rows, true
}

// storeStrings implements store for a JSON list of strings. The strings of one list share an allocation.
func (f fastPathField) storeStrings(dst reflect.Value, list []byte) (length int, ok bool) {
	// The reader's text is the batch's memory, so no substring of it may outlive this call.
	in := jsontext.Reader{Text: unsafe.String(unsafe.SliceData(list), len(list))}
	if in.Peek() != '[' {
		return 0, false
	}
	var copies strings.Builder
	copies.Grow(len(list))
	for in.Enter(); in.More(']', length); length++ {
		if dst.IsNil() {
			dst.Grow(4) // the length is not known yet
		}
		extendSlice(dst, length+1)
		if in.Peek() != '"' {
			if f.skipsNull && in.Raw() == "null" {
				continue
			}
			return 0, false
		}
		target := f.fieldValue(dst.Index(length))
		if target.Kind() == reflect.Pointer {
			target = allocElem(target)
		}
		target.SetString(in.UnquoteInto(&copies))
	}
	in.End()
	return length, in.Err == nil
}

// fieldValue returns f's field in element, which is a struct or a pointer to one. It allocates the struct if needed.
func (f fastPathField) fieldValue(element reflect.Value) reflect.Value {
	if element.Kind() == reflect.Pointer {
		if element.IsNil() {
			allocElem(element)
		}
		element = element.Elem()
	}
	return element.Field(f.index)
}

// extendSlice appends zero values to a slice until it has at least n elements.
func extendSlice(slice reflect.Value, n int) {
	if missing := n - slice.Len(); missing > 0 {
		slice.Grow(missing)
		slice.SetLen(n)
	}
}
