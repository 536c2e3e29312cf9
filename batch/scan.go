package batch

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

// Scan returns the rows of a batch as structs. They are copies, so they stay valid after the loop's
// body. There is one for each of b.Samples, and rows[:b.Rows()] leaves out the padding.
//
// Fields find their columns as in encoding/json: by the name in the tag json, or else in the tag parquet or csv, or
// else by their own name, in any case of letters.
// Unexported fields and those with `json:"-"` are left alone, and the fields
// of an embedded struct count as T's own. Options such as omitempty have no effect. Columns without a
// field are ignored. A field may be:
//
//   - a number or a bool. The value must fit exactly, except that a float64 is rounded to a float32.
//   - a string, or an encoding.TextUnmarshaler, for text. A []byte gets the bytes of the text, even if that is base64.
//   - a slice or an array, for a list or a tensor. [][]uint8, [28][28]uint8 and a flat []uint8 all take
//     an image. A list without items gives an empty slice, not nil.
//   - a struct or a slice of structs, for columns such as "author.name".
//   - anything else that encoding/json reads, for a column that batches have as JSON, such as a list of texts.
//     There, bytes are base64, so they need a []byte, and a map of Parquet is a slice of struct{Key; Value}.
//   - a pointer to one of these, which is nil for a null. Open files that have nulls with
//     shards.Options.Nulls. Filled values then count as null too. A struct is null if all its columns are.
//
// The dates, times and durations of files are integers: read them as int64, and ask shards.Table.TimeUnits.
//
// A missing column, or one of the wrong kind, is an error that names the field. So are a value that doesn't
// fit and a null without a pointer, which give a *[SampleError].
func Scan[T any](b *Batch) ([]T, error) {
	tree, err := treeOf(reflect.TypeFor[T]())
	if err != nil {
		return nil, err
	}
	if b == nil || b.Slab == nil && b.Layout.Size() > 0 {
		return nil, errors.New("batch: Scan got a batch that is nil, released, or in device memory: scan it in the loop's body, before it goes to a device")
	}
	s, err := newScanner(b, tree, tree)
	if err != nil {
		return nil, err
	}
	rows := make([]T, b.Layout.Rows())
	all := reflect.ValueOf(rows)
	for row := range rows {
		if err := s.scan(all.Index(row), row); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// scanner reads a member from one batch. It has either a column, or a scanner for each field.
type scanner struct {
	member
	samples []int
	fields  []*scanner

	values Column
	nulls  []Null
	parse  func(to reflect.Value, text []byte) error // nil for numbers
	size   int                                       // in bytes, if the member is a number that can be copied without a check
}

// newScanner returns the scanner for m, which is a member of tree.
func newScanner(b *Batch, tree, m member) (*scanner, error) {
	s := &scanner{member: m, samples: b.Samples}
	matches := b.Layout.matching(m.column)
	// As in encoding/json, a column that one field names exactly doesn't fill another.
	matches = slices.DeleteFunc(matches, func(column string) bool { return column != m.column && tree.hasColumn(column) })
	if len(matches) == 1 {
		s.values = b.Column(matches[0])
		s.nulls = b.Nulls[matches[0]]
		return s, s.chooseParser(b.Kinds[matches[0]])
	}
	if len(matches) > 1 {
		return nil, fmt.Errorf("batch: field %s matches the columns %q: name one in its tag json", m.path, matches)
	}
	if len(m.members) == 0 {
		return nil, fmt.Errorf("batch: field %s has no column %q: name one of %v in its tag json, or leave it out with `json:\"-\"`", m.path, m.column, b.Layout.fields)
	}
	for _, field := range m.members {
		if indirect(m.typ).Kind() == reflect.Slice { // a list of structs is stored as a list for each field
			field.typ = reflect.SliceOf(field.typ)
		}
		inner, err := newScanner(b, tree, field)
		if err != nil {
			return nil, err
		}
		s.fields = append(s.fields, inner)
	}
	if t := indirect(m.typ); t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Struct {
		return nil, fmt.Errorf("batch: field %s is within a list of structs: make it a plain struct, or leave it out", m.path)
	}
	return s, nil
}

// matching returns the column with exactly this name, or else those that differ from it in the case of letters.
func (l Layout) matching(name string) (columns []string) {
	for _, f := range l.fields {
		if f.Name == name {
			return []string{name}
		}
		if strings.EqualFold(f.Name, name) {
			columns = append(columns, f.Name)
		}
	}
	return columns
}

// chooseParser sets s.parse or s.size, or fails if the column can't suit the member. holds is from Batch.Kinds.
// Bytes become wider numbers only if they are known to be numbers, because the text "12" would give 49 and 50.
func (s *scanner) chooseParser(holds string) error {
	t := indirect(s.typ)
	kind, shape := tensorOf(t)
	dimensions := len(s.values.Shape)
	isBytes := s.values.Type == Uint8 && dimensions == 1 && s.values.Ragged() && holds != "number" && holds != "bool"
	isScalar := kind != reflect.Invalid && len(shape) == 0
	fitsShape := kind != reflect.Invalid && len(shape) <= dimensions && isScalar == (dimensions == 0)
	switch {
	case isBytes && holds == "json":
		s.parse = parseJSON
	case fitsShape && isScalar && s.nulls == nil:
		s.size = len(memoryOf(reflect.New(s.typ).Elem(), s.values.Type))
	case fitsShape && (!isBytes || numberTypes[kind] == Uint8):
	case !isBytes || isScalar:
		return fmt.Errorf("batch: field %s of type %v can't hold the column %v: use a type that suits it, such as a string for text, or int64 for the times of a file", s.path, s.typ, s.values.Field)
	case parsesText(t):
		s.parse = func(to reflect.Value, text []byte) error {
			return to.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText(text)
		}
	case t.Kind() == reflect.String && !hasEncoding(t):
		s.parse = func(to reflect.Value, text []byte) error {
			to.SetString(string(text))
			return nil
		}
	case holds == "string" && (t.Kind() == reflect.Interface || hasEncoding(t)): // the text "12" must not become a number
		s.parse = func(to reflect.Value, text []byte) error {
			quoted, _ := json.Marshal(string(text))
			return parseJSON(to, quoted)
		}
	default:
		s.parse = parseJSON
	}
	return nil
}

var errNull = errors.New("a value is null: use a pointer for it")

func (s *scanner) isNull(row int) bool {
	if s.fields == nil {
		return s.nulls != nil && s.nulls[row].Row
	}
	return !slices.ContainsFunc(s.fields, func(field *scanner) bool { return !field.isNull(row) })
}

// scan sets to, which is zero, to the member's value in a row.
func (s *scanner) scan(to reflect.Value, row int) error {
	if s.size > 0 {
		copy(unsafe.Slice((*byte)(unsafe.Pointer(to.UnsafeAddr())), s.size), s.values.Data[row*s.size:])
		return nil
	}
	if to.Kind() == reflect.Pointer {
		if s.isNull(row) {
			return nil
		}
		to = pointToNew(to)
	}
	if s.fields == nil {
		if err := s.scanColumn(to, row); err != nil {
			return s.fail(s.samples[row], err)
		}
		return nil
	}
	if to.Kind() == reflect.Slice {
		return s.scanList(to, row)
	}
	for _, field := range s.fields {
		if err := field.scan(to.Field(field.index), row); err != nil {
			return err
		}
	}
	return nil
}

// scanList joins the lists of the fields into a list of structs.
func (s *scanner) scanList(to reflect.Value, row int) error {
	for _, field := range s.fields {
		list := reflect.New(field.typ).Elem()
		if err := field.scan(list, row); err != nil {
			return err
		}
		if to.IsNil() {
			to.Set(reflect.MakeSlice(to.Type(), list.Len(), list.Len()))
		}
		if list.Len() != to.Len() {
			return field.fail(s.samples[row], fmt.Errorf("it has %d items, and the fields before it have %d", list.Len(), to.Len()))
		}
		for i := range list.Len() {
			item := to.Index(i).Field(field.index)
			reflect.NewAt(item.Type(), item.Addr().UnsafePointer()).Elem().Set(list.Index(i)) // an embedded struct may be unexported
		}
	}
	return nil
}

func (s *scanner) scanColumn(to reflect.Value, row int) error {
	if s.isNull(row) {
		return errNull
	}
	c := &s.values
	if len(c.Shape) == 0 {
		size := c.Type.Size()
		return setNumber(to, c.Type, c.Data[row*size:][:size])
	}
	var nulls []bool
	if s.nulls != nil {
		nulls = s.nulls[row].Values
	}
	if s.parse != nil {
		return s.parse(to, c.Row(row).Data)
	}
	return setList(to, c.Row(row), nulls)
}

// pointToNew sets a pointer to a new value, and returns that value.
func pointToNew(pointer reflect.Value) reflect.Value {
	pointer.Set(reflect.New(pointer.Type().Elem()))
	return pointer.Elem()
}
