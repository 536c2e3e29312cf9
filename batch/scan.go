package batch

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unsafe"

	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// Scan returns the rows of a batch as structs. They are copies, so they stay valid after the loop's
// body. There is one for each of b.Samples, and rows[:b.Rows()] leaves out the padding. The struct with which
// encoding/json, parquet-go or gocsv wrote a file also reads it. T may also be a pointer to a struct.
//
// A field finds its column by the name in one of the tags json, parquet and csv, or else by its own name. The tag
// of the file's format comes first, and the case of letters may differ. The fields of an embedded struct count as T's
// own. Unexported fields are left alone, and so are those with `json:"-"`, in any format. Columns without a field are
// ignored. A field may be:
//
//   - a number or a bool. The value must fit exactly, except that a float64 is rounded to a float32. An integer with
//     a tag such as `parquet:"price,decimal(2:18)"` gets the digits of a decimal, up to 15 of them.
//   - a string or a []byte, for text. If a column of CSV has only numbers, or words
//     such as NA, give it the type "string" in Options.Types.
//   - a time.Time or a time.Duration. Times without a zone are in UTC. Plain integers of JSON, Parquet and CSV
//     files are nanoseconds for a Duration.
//   - a slice or an array, for a list or a tensor. [][]uint8, [28][28]uint8 and a flat []uint8 all take
//     an image. A list without items gives an empty slice, not nil.
//   - a struct, a slice of structs or a map, also for columns such as "author.name".
//   - a type with unmarshaling methods: see below.
//   - a sql.Scanner, which gets the values that it can't take in one of these ways.
//   - anything else that encoding/json reads. A number in an interface is a json.Number.
//   - a pointer to one of these.
//
// A missing column, or one of the wrong kind, is an error that names the field. So is a value that doesn't
// fit, which gives a *[SampleError].
//
// # Types with unmarshaling methods
//
// Scan decodes a value as the library for its file format does. It uses the first entry that the type supports:
//
//	format          library        order
//	JSON            encoding/json  UnmarshalJSON, UnmarshalText (for strings), copy
//	CSV             gocsv          UnmarshalCSV, UnmarshalText, copy
//	Parquet, Arrow  parquet-go     copy
//	unknown                        text: UnmarshalText, UnmarshalJSON, copy
//	                               other values: UnmarshalJSON, copy
//
// To copy is to set the value as if its type had no methods. If the column has another kind of value, such as a word
// for an integer type, the line for an unknown format applies. UnmarshalJSON is also called on T itself, but only
// for JSON. A method that can't be called, or that fails, gives an error that names the field.
//
// The file's text is gone by then. So a method gets a number's shortest exact text, or the object rebuilt from its
// columns, and three things are not kept:
//
//   - Spelling. 2.50 arrives as 2.5, and TRUE as true. In a CSV column of numbers, NA arrives as an empty cell. To keep a
//     CSV column as text, give it the type "string" in Options.Types.
//   - The order of keys.
//   - The difference between null and absent. A rebuilt object leaves out its null keys. A null field that can't
//     be nil, and has no omitempty, gets UnmarshalJSON("null").
//
// Shards record the format of the files that they were made from, and a Transform keeps the format of its input, unless it
// uses FromStructs. The format is unknown for a program's own batches, for rows that Python code has produced, for shards
// of v0.6.0 or earlier, and for other file formats, except that NumPy and IDX files count as Arrow. If sources have
// several formats, a row is decoded for each, and different results are an error.
// If only some of the formats can decode the row, it gets their result. Arrow files that are named like
// shards, such as part-00000.arrow, count as shards.
//
// # Nulls
//
// Open files that have nulls with shards.Options.Nulls. A null makes a pointer or an interface nil, even if it was
// filled. A slice, a map, a field with omitempty or omitzero, and a string from CSV get the value of Options.Fill or
// FillText, or else stay zero. A struct that is a sql.Scanner scans nil. For other fields, a null is an error, also
// with parquet-go's option optional: add `json:",omitempty"` to those.
//
// A struct is null if all its columns are. A column without values suits any type. A key of JSON that never has
// a value gets no column, and counts as null, except in a stream or with Options.Columns. So a wrong name goes unnoticed
// there if its field has omitempty, or takes a null within an inner struct.
//
// # What differs from the written struct
//
//   - A []byte gets the bytes of a text column, even if encoding/json has made them base64.
//   - The keys of JSON objects become columns. So a map loses its nil values, an empty map or a pointer to a struct
//     without values may become nil, and a dot in a key begins an inner object in a map of maps or interfaces,
//     and in an object that is rebuilt for UnmarshalJSON.
//   - In shards, and in a mix of formats, the tag json comes first, its option string has no effect, and an empty
//     cell of CSV is a plain null for a string.
//   - A Parquet file may not tell a nil slice or map from an empty one.
//   - An empty cell of CSV makes a pointer nil, even without omitempty.
//   - CSV leaves out a row whose cells are all empty, unless Options.CSV has "skip_blank_lines": "false".
func Scan[T any](b *Batch) ([]T, error) {
	rows, err := scanRows(b, reflect.TypeFor[[]T]())
	if err != nil {
		return nil, err
	}
	return rows.Interface().([]T), nil
}

// scanRows is Scan for the type of a slice.
func scanRows(b *Batch, t reflect.Type) (rows reflect.Value, err error) {
	tree, err := scanTreeOf(indirect(t.Elem()))
	if err != nil {
		return rows, err
	}
	if b == nil || b.Slab == nil && b.Layout.Size() > 0 {
		return rows, errors.New("batch: cannot scan a batch that is nil, released, or in device memory; call Scan inside the loop body, before the batch is copied to a device")
	}
	var finders []*finder
	formats := []traits.Format{traits.Unknown}
	if tree.hasUnmarshaler {
		formats = formatsOf(b)
	}
	for _, format := range formats {
		f, err := tree.finderFor(b, format)
		if err != nil {
			return rows, err
		}
		defer tree.finders.Put(f)
		for _, s := range f.leaves {
			if err := s.bind(b); err != nil {
				return rows, err
			}
		}
		finders = append(finders, f)
	}
	rows = reflect.MakeSlice(t, b.Layout.Rows(), b.Layout.Rows())
	root, isPointer := finders[0].root, t.Elem().Kind() == reflect.Pointer
	for row := range rows.Len() {
		to := rows.Index(row)
		if isPointer {
			to = pointToNew(to)
		}
		if len(finders) == 1 {
			err = root.scan(to, row)
		} else {
			err = scanMixed(finders, to, row)
		}
		if err != nil {
			return rows, err
		}
	}
	return rows, nil
}

// scanner reads a member from one batch. It has either a column, or a scanner for each field or key.
type scanner struct {
	member
	finder  *finder
	fields  []*scanner
	mapType reflect.Type // if the fields are the keys of a map
	key     string       // if this is one of those; in an object, it is quoted

	format   traits.Format // decides which of the type's methods Scan calls
	isObject bool          // whether the fields are the keys of an object for UnmarshalJSON

	columnScanner
}

var errNull = errors.New("cannot store null in a non-nullable type; use a pointer type")

// failIn returns the error for a row, or nil if err is.
func (s *scanner) failIn(row int, err error) error {
	if err == nil {
		return nil
	}
	return s.fail(s.finder.batch.Samples[row], err)
}

func (s *scanner) isNull(row int) bool {
	if s.fields == nil {
		return s.nulls != nil && s.nulls[row].Row
	}
	return !slices.ContainsFunc(s.fields, func(field *scanner) bool { return !field.isNull(row) })
}

// isAbsent reports whether a row is null, and wasn't filled.
func (s *scanner) isAbsent(row int) bool {
	if s.fields == nil {
		return s.isNull(row) && !s.hasFill(row)
	}
	return !slices.ContainsFunc(s.fields, func(field *scanner) bool { return !field.isAbsent(row) })
}

// scan sets to, which is zero, to the member's value in a row.
func (s *scanner) scan(to reflect.Value, row int) error {
	if s.size > 0 && s.nulls == nil {
		copy(unsafe.Slice((*byte)(unsafe.Pointer(to.UnsafeAddr())), s.size), s.values.Data[row*s.size:])
		return nil
	}
	kind := to.Kind()
	mayBeZero := !s.passesEmptyCell && (s.omitsEmpty || canBeNil(to.Type()))
	if mayBeZero && s.isAbsent(row) || (kind == reflect.Pointer || kind == reflect.Interface) && s.isNull(row) {
		return nil
	}
	if kind == reflect.Pointer {
		to = pointToNew(to)
	}
	switch {
	case s.fields == nil && !mayBeZero && s.isNull(row):
		return s.failIn(row, s.setNull(to, row))
	case s.fields == nil:
		return s.failIn(row, s.scanColumn(to, row))
	case s.isObject && s.column != "" && s.isAbsent(row):
		return s.failIn(row, s.setNull(to, row))
	case s.isObject:
		return s.failIn(row, s.callUnmarshalJSON(to, row))
	case s.mapType != nil:
		return s.scanMap(to, row)
	case isList(to):
		return s.scanList(to, row)
	}
	for _, field := range s.fields {
		if err := field.scan(to.Field(field.index), row); err != nil {
			return err
		}
	}
	return nil
}

// scanMap joins the columns of the keys into a map.
func (s *scanner) scanMap(to reflect.Value, row int) error {
	entries := reflect.MakeMap(s.mapType)
	to.Set(entries)
	for _, field := range s.fields {
		if field.isAbsent(row) {
			continue
		}
		key := reflect.New(s.mapType.Key()).Elem()
		if err := setKey(key, field.key); err != nil {
			return s.failIn(row, err)
		}
		value := reflect.New(field.typ).Elem()
		if err := field.scan(value, row); err != nil {
			return err
		}
		entries.SetMapIndex(key, value)
	}
	return nil
}

// scanList reads a list of structs, which is stored as a list for each field.
func (s *scanner) scanList(to reflect.Value, row int) error {
	lists := make([]reflect.Value, len(s.fields))
	for i, field := range s.fields {
		lists[i] = reflect.New(field.typ).Elem()
		if err := field.scan(lists[i], row); err != nil {
			return err
		}
	}
	return s.zip(to, lists, row)
}

// zip sets a struct from a value for each field, or a list of structs from a list for each.
func (s *scanner) zip(to reflect.Value, parts []reflect.Value, row int) error {
	if canBeNil(to.Type()) && !slices.ContainsFunc(parts, func(part reflect.Value) bool { return !part.IsNil() }) {
		return nil
	}
	switch to.Kind() {
	case reflect.Pointer:
		return s.zip(pointToNew(to), parts, row)
	case reflect.Struct:
		return s.setFields(to, parts, row)
	case reflect.Slice:
		to.Set(reflect.MakeSlice(to.Type(), parts[0].Len(), parts[0].Len()))
	}
	for k, list := range parts {
		if list.Len() != to.Len() {
			return s.fields[k].failIn(row, fmt.Errorf("list length mismatch: the field has %d items, but the enclosing list has %d", list.Len(), to.Len()))
		}
	}
	items := make([]reflect.Value, len(parts))
	for i := range to.Len() {
		for k, list := range parts {
			items[k] = list.Index(i)
		}
		if err := s.zip(to.Index(i), items, row); err != nil {
			return err
		}
	}
	return nil
}

// setFields sets the fields of a struct. A value that may be null comes as a pointer: see listOf.
func (s *scanner) setFields(to reflect.Value, values []reflect.Value, row int) error {
	for k, field := range s.fields {
		item := to.Field(field.index)
		if !item.CanSet() { // an embedded struct may be unexported
			item = reflect.NewAt(item.Type(), item.Addr().UnsafePointer()).Elem()
		}
		switch value := values[k]; {
		case value.Type() == item.Type():
			item.Set(value)
		case !value.IsNil():
			item.Set(value.Elem())
		case !field.omitsEmpty || field.filled:
			if err := setNull(item); err != nil {
				return field.failIn(row, err)
			}
		}
	}
	return nil
}

// pointToNew sets a pointer to a new value, and returns that value.
func pointToNew(pointer reflect.Value) reflect.Value {
	pointer.Set(reflect.New(pointer.Type().Elem()))
	return pointer.Elem()
}
