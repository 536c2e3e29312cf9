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

// buildFastPath prepares to decode a slice of structs in place, without a temporary slice for each struct field. It
// returns one decoder per field, or nil if the slice or any field has an unsupported type.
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

// supportsFastPath reports whether the elements of the scanner's list column can be written directly to struct fields
// of type t. This is possible for strings, numbers, bools, times and tensors without user-defined unmarshalers.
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

// scanListFast tries to decode the list of structs in the given row directly into dst, which must be a nil slice. If it
// returns false, dst is still nil and the caller must use the general decoder.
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
		dst.Set(reflect.MakeSlice(dst.Type(), 0, 0)) // only null decodes to a nil slice
	}
	dst.SetCap(dst.Len())
	return true
}

// store decodes the list in the given row into dst, a slice of structs, growing dst as needed. Element i of the list is
// stored in field f of dst[i]. It returns the list's length, or false if the row requires the general decoder.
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

// rowData returns the raw bytes of the given row without copying them. It is a faster alternative to Column.Row for
// columns whose rows are one-dimensional.
func (f fastPathField) rowData(row int) []byte {
	c, size := &f.values, f.values.Type.Size()
	if c.Ragged() {
		return c.Data[int(c.Offsets[row])*size : int(c.Offsets[row+1])*size]
	}
	return c.Data[row*c.Shape[0]*size:][:c.Shape[0]*size]
}

// copyNumbers copies the i'th number in data to field f of the struct dst[i], growing the slice dst as needed. The
// numbers must already have the field's type. It returns the number of values copied.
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

// storeNumbers converts the i'th element of the numeric list in the given row and stores it in field f of the struct
// dst[i]. It returns the list's length, or false if an element cannot be stored.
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

// storeStrings parses list as a JSON array of strings and stores the i'th string in field f of the struct dst[i]. The
// strings share one allocation. It returns the array's length, or false if list is malformed or an element cannot be
// stored.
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

// fieldValue returns the field described by f within element, which is a struct or a struct pointer. If the pointer is
// nil, it allocates the struct first.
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
