package batch

import (
	"fmt"
	"math"
	"slices"
	"unsafe"
)

// Align is the alignment of columns in a slab, in bytes. It suits cache lines,
// SIMD and Arrow.
const Align = 64

// Type is the type of a column's values.
type Type uint8

// The types of values. They are stored in the byte order of the machine.
const (
	Int8 Type = iota + 1
	Int16
	Int32
	Int64
	Uint8
	Uint16
	Uint32
	Uint64
	Float16
	Float32
	Float64
)

// BFloat16 is the upper half of a float32. Decoded images can have this type, but
// shards cannot store it.
const BFloat16 Type = 16

var types = [...]struct {
	name string
	size int
}{
	Int8: {"int8", 1}, Int16: {"int16", 2}, Int32: {"int32", 4}, Int64: {"int64", 8},
	Uint8: {"uint8", 1}, Uint16: {"uint16", 2}, Uint32: {"uint32", 4}, Uint64: {"uint64", 8},
	Float16: {"float16", 2}, Float32: {"float32", 4}, Float64: {"float64", 8},
	BFloat16: {"bfloat16", 2},
}

// Size returns the size of a value in bytes, or 0 if t is invalid.
func (t Type) Size() int {
	if int(t) >= len(types) {
		return 0
	}
	return types[t].size
}

// String returns the name of the type as in Go, Arrow and numpy: uint8,
// float32.
func (t Type) String() string {
	if t.Size() == 0 {
		return fmt.Sprintf("Type(%d)", uint8(t))
	}
	return types[t].name
}

// MarshalText returns the name of the type.
func (t Type) MarshalText() ([]byte, error) {
	if t.Size() == 0 {
		return nil, fmt.Errorf("batch: invalid data type %v", t)
	}
	return []byte(types[t].name), nil
}

// UnmarshalText sets t to the type with the given name.
func (t *Type) UnmarshalText(text []byte) error {
	for k := range types {
		if types[k].size > 0 && types[k].name == string(text) {
			*t = Type(k)
			return nil
		}
	}
	return fmt.Errorf("batch: unknown data type %q", text)
}

// Field describes a column: its name, the type of its values and the shape of a
// row. Without a shape, a row is a single value.
//
// If the first dimension is -1, the column is ragged: the length of its rows
// varies, as with text, tokens or compressed images.
type Field struct {
	Name  string `json:"name"`
	Type  Type   `json:"type"`
	Shape []int  `json:"shape,omitempty"`
}

// Ragged reports whether the length of rows varies.
func (f Field) Ragged() bool { return len(f.Shape) > 0 && f.Shape[0] < 0 }

// Item returns the field without its first dimension. It describes one item of a row. For example,
// a row of shape [5 3] has 5 items of shape [3], and 15 values.
func (f Field) Item() Field {
	if len(f.Shape) > 0 {
		f.Shape = f.Shape[1:]
	}
	return f
}

// Values returns the number of values in a row, or 0 if the column is ragged.
func (f Field) Values() int {
	if f.Ragged() {
		return 0
	}
	n := 1
	for _, d := range f.Shape {
		n *= d
	}
	return n
}

// RowBytes returns the size of a row in bytes, or 0 if the column is ragged.
func (f Field) RowBytes() int { return f.Values() * f.Type.Size() }

// Equal reports whether f and g are the same.
func (f Field) Equal(g Field) bool {
	return f.Name == g.Name && f.Type == g.Type && slices.Equal(f.Shape, g.Shape)
}

// String returns the field as in "image uint8[28 28]".
func (f Field) String() string {
	if len(f.Shape) == 0 {
		return fmt.Sprintf("%s %v", f.Name, f.Type)
	}
	return fmt.Sprintf("%s %v%v", f.Name, f.Type, f.Shape)
}

// validate checks the field's name, type and shape, and that the size of a row does not overflow.
func (f Field) validate() error {
	if f.Name == "" {
		return fmt.Errorf("batch: column name must not be empty")
	}
	size := f.Type.Size()
	if size == 0 {
		return fmt.Errorf("batch: column %s has a missing or invalid type", f.Name)
	}
	shape := f.Shape
	if f.Ragged() && shape[0] == -1 {
		shape = shape[1:]
	}
	for _, d := range shape {
		overflows := d > 0 && size > math.MaxInt/d
		if d < 0 || overflows {
			return fmt.Errorf("batch: column %s: invalid shape %v: a dimension is negative or too large", f.Name, f.Shape)
		}
		size *= d
	}
	return nil
}

// Layout describes where each column lies in a batch's slab, the single buffer that holds all its data.
// A copy of the slab in device memory has the same layout. The zero Layout has no columns.
//
// A ragged column is stored as int32 offsets followed by the concatenated items of all rows.
// The offsets are the index of each row's first item, followed by the total number of items.
// For example, the rows "ab" and "cde" have the offsets 0 2 5 and the items "abcde".
type Layout struct {
	fields []Field
	names  map[string]int // column indices by name; nil if there are so few columns that a linear search is faster
	spans  []columnSpan
	rows   int
	size   int
}

// columnSpan is the position of a column in a slab, in bytes.
type columnSpan struct {
	offsets    int  // start of the offsets, if ragged
	begin, end int  // byte range of the values
	items      int  // number of items, if ragged
	bools      bool // Column.Bool
}

// NewLayout returns a layout with the given columns and number of rows. items holds the total
// item count of each ragged column, in order. Omitted counts are 0.
//
// It fails if a field is invalid, two fields have the same name, or a size is
// too large.
func NewLayout(fields []Field, rows int, items ...int) (Layout, error) {
	l := Layout{fields: fields, spans: make([]columnSpan, len(fields)), rows: rows}
	if rows < 0 {
		return Layout{}, fmt.Errorf("batch: invalid row count %d: must not be negative", rows)
	}
	if len(fields) > 32 {
		l.names = make(map[string]int, len(fields))
	}
	for i, f := range fields {
		if err := f.validate(); err != nil {
			return Layout{}, err
		}
		if err := l.registerName(i); err != nil {
			return Layout{}, err
		}
		itemCount := 0
		if f.Ragged() && len(items) > 0 {
			itemCount, items = items[0], items[1:]
		}
		if err := l.placeColumn(i, itemCount); err != nil {
			return Layout{}, err
		}
	}
	if len(items) > 0 {
		return Layout{}, fmt.Errorf("batch: too many item counts passed to NewLayout (%d extra); "+
			"pass one count per ragged column", len(items))
	}
	return l, nil
}

// registerName checks that no earlier column has the name of column i, and adds it to l.names if that exists.
func (l *Layout) registerName(i int) error {
	name := l.fields[i].Name
	var duplicate bool
	if l.names != nil {
		_, duplicate = l.names[name]
		l.names[name] = i
	} else {
		duplicate = slices.ContainsFunc(l.fields[:i], func(f Field) bool { return f.Name == name })
	}
	if duplicate {
		return fmt.Errorf("batch: duplicate column name %s", name)
	}
	return nil
}

// placeColumn reserves space for column i at the end of the slab. items is its item count, if it is ragged.
func (l *Layout) placeColumn(i, items int) error {
	f, span := l.fields[i], &l.spans[i]
	span.offsets = l.size
	if !f.Ragged() {
		return l.placeValues(i, l.rows, f.RowBytes(), "rows")
	}
	if items < 0 || items > math.MaxInt32 {
		return fmt.Errorf("batch: column %s: item count %d is out of range [0, 2147483647]; "+
			"use a smaller batch size", f.Name, items)
	}
	span.items = items
	itemBytes := f.Item().RowBytes()
	if !l.add(uint(l.rows)+1, 4) { // the int32 offsets come first
		return columnSizeError(f.Name, items, itemBytes, "items")
	}
	return l.placeValues(i, items, itemBytes, "items")
}

func columnSizeError(name string, count, unitBytes int, unit string) error {
	return fmt.Errorf("batch: column %s is too large to allocate (%d %s of %d bytes each)", name, count, unit, unitBytes)
}

// placeValues reserves count*unitBytes bytes for the values of column i. unit names what is counted, for errors.
func (l *Layout) placeValues(i, count, unitBytes int, unit string) error {
	span := &l.spans[i]
	span.begin = l.size
	if !l.add(uint(count), unitBytes) { // advances l.size
		return columnSizeError(l.fields[i].Name, count, unitBytes, unit)
	}
	span.end = span.begin + count*unitBytes
	return nil
}

// add reserves space for n elements of size bytes each, rounded up to Align. It returns false if
// the slab's size would overflow.
func (l *Layout) add(n uint, size int) bool {
	bytesLeft := uint(max(math.MaxInt-l.size-Align, 0)) // Align is set aside for rounding up
	if size > 0 && n > bytesLeft/uint(size) {
		return false
	}
	l.size = (l.size + int(n)*size + Align - 1) / Align * Align
	return true
}

// Fields returns the columns. The caller must not change them.
func (l Layout) Fields() []Field { return l.fields }

// Rows returns the number of rows, including padding.
func (l Layout) Rows() int { return l.rows }

// Size returns the size of a slab in bytes.
func (l Layout) Size() int { return l.size }

// At returns column i of a slab, without a copy.
func (l Layout) At(slab []byte, i int) Column {
	p := l.spans[i]
	if slab == nil && l.Size() > 0 {
		panic(fmt.Sprintf("batch: cannot access column %q: the batch was released or is in device memory; "+
			"to use a batch after the loop body returns, copy it or call Retain", l.fields[i].Name))
	}
	c := Column{Field: l.fields[i], Rows: l.rows, Data: slab[p.begin:p.end:p.end], Bool: p.bools}
	if c.Ragged() {
		offsetBytes := slab[p.offsets:][:4*(l.rows+1)]
		c.Offsets = View[int32](Column{Field: Field{Name: c.Name, Type: Int32}, Data: offsetBytes})
	}
	return c
}

// Offset returns the position in a slab, in bytes, of the values of the named
// column. Use it for device memory that the host can't access. It panics if
// there is no such column.
func (l Layout) Offset(name string) (offset int, f Field) {
	i := l.index(name)
	return l.spans[i].begin, l.fields[i]
}

// Offsets returns the position in a slab, in bytes, of the offsets of the named
// ragged column, and its number of items. It panics if there is no such column
// or it isn't ragged.
func (l Layout) Offsets(name string) (offset, items int) {
	i := l.index(name)
	if !l.fields[i].Ragged() {
		panic(fmt.Sprintf("batch: column %v has no offsets because it is not ragged", l.fields[i]))
	}
	return l.spans[i].offsets, l.spans[i].items
}

// Column returns the named column of a slab, without a copy. It panics if there
// is no such column.
func (l Layout) Column(slab []byte, name string) Column { return l.At(slab, l.index(name)) }

// index returns the index of the named column. It panics if there is none.
func (l Layout) index(name string) int {
	if i, ok := l.names[name]; ok {
		return i
	}
	for i, f := range l.fields {
		if f.Name == name {
			return i
		}
	}
	panic(fmt.Sprintf("batch: column %q not found; available columns: %v", name, l.fields))
}

// Column is a column of a batch. It points into the slab and is valid as long
// as the slab is.
type Column struct {
	Field
	Rows int
	Data []byte // the values of all rows
	// Offsets holds the index of the first item of each row, then the number of
	// items. It is nil unless the column is ragged.
	Offsets []int32
	// Bool marks a custom Uint8 column as booleans, so that pipeline.Own does not treat it as bytes.
	// [Values] and [Ragged] set it, and [From] preserves it. It is not set in batches read from files.
	Bool bool
}

// Row returns row i as a column of its items. Use View to read its values.
// For example, if c has the shape [5 3], the result has 5 Rows of shape [3].
func (c Column) Row(i int) Column {
	var first, count int // the range of items in row i
	switch {
	case c.Ragged():
		first, count = int(c.Offsets[i]), int(c.Offsets[i+1]-c.Offsets[i])
	case len(c.Shape) > 0:
		first, count = i*c.Shape[0], c.Shape[0]
	default: // a single value
		first, count = i, 1
	}
	items := Column{Field: c.Item(), Rows: count, Bool: c.Bool}
	itemBytes := items.RowBytes()
	end := (first + count) * itemBytes
	items.Data = c.Data[first*itemBytes : end : end]
	return items
}

// Element is the set of Go types that a column can store. Go has no float16 or bfloat16: view such columns as
// uint16.
type Element interface {
	int8 | int16 | int32 | int64 | uint8 | uint16 | uint32 | uint64 | float32 | float64
}

// Values returns a fixed-shape column with the given values, to be passed to
// [From]. shape is the shape of a row. The column refers to values, without a
// copy. Values panics if the last row is incomplete.
//
// Values of type int and bool are copied, and stored as they are in files: int as Int64, and bool as
// Uint8 with 0 or 1. For text, see [Strings].
func Values[T Element | int | bool](name string, values []T, shape ...int) Column {
	c := Column{Field: Field{Name: name, Shape: shape}}
	c.Type, c.Data = encode(values)
	_, c.Bool = any(values).([]bool)
	if n := c.Values(); n > 0 {
		c.Rows = len(values) / n
	}
	if c.Ragged() || c.Rows*c.Values() != len(values) {
		panic(fmt.Sprintf("batch: cannot split %d values evenly into rows of column %v", len(values), c.Field))
	}
	return c
}

// Ragged returns a column with a copy of the given rows, which may
// differ in length, to be passed to [From].
func Ragged[T Element | int | bool](name string, rows [][]T) Column {
	c := Column{Field: Field{Name: name, Shape: []int{-1}}, Rows: len(rows), Offsets: make([]int32, 1, len(rows)+1)}
	c.Type, _ = encode[T](nil)
	_, c.Bool = any(rows).([][]bool)
	for _, row := range rows {
		_, data := encode(row)
		c.Data = append(c.Data, data...)
		c.Offsets = append(c.Offsets, c.Offsets[len(c.Offsets)-1]+int32(len(row)))
	}
	return c
}

// Strings returns a ragged column with the bytes of each text, to be passed to [From]. To read a text,
// convert the Data of its [Column.Row].
func Strings(name string, texts []string) Column {
	rows := make([][]byte, len(texts))
	for i, text := range texts {
		rows[i] = unsafe.Slice(unsafe.StringData(text), len(text)) // Ragged only reads it
	}
	return Ragged(name, rows)
}

// encode returns the type and the bytes of a column with these values.
func encode[T Element | int | bool](values []T) (Type, []byte) {
	switch values := any(values).(type) {
	case []int:
		wide := make([]int64, len(values))
		for i, v := range values {
			wide[i] = int64(v)
		}
		return Int64, bytesOf(wide)
	case []bool:
		return Uint8, slices.Clone(bytesOf(values))
	}
	return typeOf[T](), bytesOf(values)
}

// bytesOf returns the memory of values, without a copy.
func bytesOf[T Element | int | bool](values []T) []byte {
	var zero T
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(values))), len(values)*int(unsafe.Sizeof(zero)))
}

// Append appends the values of a column to dst, converted to T. For example, it
// reads labels as []int from a column of any type. It panics if the column has
// type Float16 or BFloat16.
func Append[T Element | int](dst []T, c Column) []T {
	switch c.Type {
	case Int8:
		return convert[int8](dst, c)
	case Int16:
		return convert[int16](dst, c)
	case Int32:
		return convert[int32](dst, c)
	case Int64:
		return convert[int64](dst, c)
	case Uint8:
		return convert[uint8](dst, c)
	case Uint16:
		return convert[uint16](dst, c)
	case Uint32:
		return convert[uint32](dst, c)
	case Uint64:
		return convert[uint64](dst, c)
	case Float32:
		return convert[float32](dst, c)
	case Float64:
		return convert[float64](dst, c)
	}
	panic(fmt.Sprintf("batch: cannot convert column %v: Go has no 16-bit float type; use View[uint16] instead", c.Field))
}

// convert implements Append for a column whose values have type F.
func convert[F Element, T Element | int](dst []T, c Column) []T {
	if size := c.Type.Size(); address(c.Data)%uintptr(size) != 0 { // data from a Parquet page may be unaligned
		aligned := bytesOf(make([]F, len(c.Data)/size))
		c.Data = aligned[:copy(aligned, c.Data)]
	}
	for _, v := range View[F](c) {
		dst = append(dst, T(v))
	}
	return dst
}

// View returns the values of a column without a copy. They are valid as long as
// the slab is. It panics if T is not the type of the column, or if the data is
// not aligned.
func View[T Element](c Column) []T {
	var zero T
	want := TypeOf[T]()
	stored := c.Type
	if stored == Float16 || stored == BFloat16 {
		stored = Uint16
	}
	if stored != want {
		panic(fmt.Sprintf("batch: cannot view column %v as type %v", c.Field, want))
	}
	if len(c.Data) == 0 {
		return nil
	}
	p := unsafe.Pointer(unsafe.SliceData(c.Data))
	if uintptr(p)%unsafe.Alignof(zero) != 0 {
		panic(fmt.Sprintf("batch: column %v is not aligned to %d bytes", c.Field, unsafe.Alignof(zero)))
	}
	return unsafe.Slice((*T)(p), len(c.Data)/int(unsafe.Sizeof(zero)))
}

// TypeOf returns the Type of T.
func TypeOf[T Element]() Type { return typeOf[T]() }

// typeOf is TypeOf for a T that the caller knows to be an Element.
func typeOf[T any]() Type {
	var zero T
	switch any(zero).(type) {
	case int8:
		return Int8
	case int16:
		return Int16
	case int32:
		return Int32
	case int64:
		return Int64
	case uint8:
		return Uint8
	case uint16:
		return Uint16
	case uint32:
		return Uint32
	case uint64:
		return Uint64
	case float32:
		return Float32
	}
	return Float64
}

func address(b []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(b))) }
