package batch

import (
	"fmt"
	"math"
	"slices"
)

// Align is the alignment of columns in a slab, in bytes. It suits cache lines,
// SIMD and Arrow.
const Align = 64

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

// A columnSpan locates one column within a batch's buffer.
type columnSpan struct {
	offsetsBegin int  // byte position of the row offsets; only for variable-length columns
	begin, end   int  // byte range of the values
	itemCount    int  // total number of items in all rows; only for variable-length columns
	isBool       bool // whether the column's uint8 values represent booleans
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
	const maxLinearSearch = 32 // columns
	if len(fields) > maxLinearSearch {
		l.names = make(map[string]int, len(fields))
	}
	for i, f := range fields {
		if err := f.validate(); err != nil {
			return Layout{}, err
		}
		if err := l.registerName(i); err != nil {
			return Layout{}, err
		}
		var err error
		if f.Ragged() {
			itemCount := 0
			if len(items) > 0 {
				itemCount, items = items[0], items[1:]
			}
			l.spans[i], err = l.reserveRaggedColumn(f, itemCount)
		} else {
			l.spans[i], err = l.reserveFixedColumn(f)
		}
		if err != nil {
			return Layout{}, err
		}
	}
	if len(items) > 0 {
		return Layout{}, fmt.Errorf("batch: too many item counts passed to NewLayout (%d extra); "+
			"pass one count per ragged column", len(items))
	}
	return l, nil
}

// registerName adds column i to the layout's name index, if the layout has one. It returns an error if an earlier
// column has the same name.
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

// reserveFixedColumn reserves space for the fixed-shape column f at the end of the batch's buffer and returns its
// location.
func (l *Layout) reserveFixedColumn(f Field) (columnSpan, error) {
	rowBytes := f.RowBytes()
	begin, ok := l.reserve(uint(l.rows), rowBytes)
	if !ok {
		return columnSpan{}, columnSizeError(f.Name, l.rows, "rows", rowBytes)
	}
	return columnSpan{begin: begin, end: begin + l.rows*rowBytes}, nil
}

// reserveRaggedColumn reserves space for the variable-length column f at the end of the batch's buffer and returns its
// location. itemCount is the total length of the column's rows.
func (l *Layout) reserveRaggedColumn(f Field, itemCount int) (columnSpan, error) {
	if itemCount < 0 || itemCount > math.MaxInt32 {
		return columnSpan{}, fmt.Errorf("batch: column %s: the total number of list items in the batch (%d) is out of range [0, 2147483647]; "+
			"use a smaller batch size", f.Name, itemCount)
	}
	itemBytes := f.Item().RowBytes()
	offsets, offsetsFit := l.reserve(uint(l.rows)+1, Int32.Size())
	begin, itemsFit := l.reserve(uint(itemCount), itemBytes)
	if !offsetsFit || !itemsFit {
		return columnSpan{}, columnSizeError(f.Name, itemCount, "items", itemBytes)
	}
	return columnSpan{offsetsBegin: offsets, begin: begin, end: begin + itemCount*itemBytes, itemCount: itemCount}, nil
}

// reserve adds space for count elements of elementBytes bytes each to the layout, padded to a multiple of Align. It
// returns the byte offset of the first element, or false if the total size would overflow.
func (l *Layout) reserve(count uint, elementBytes int) (begin int, ok bool) {
	bytesLeft := uint(max(math.MaxInt-l.size-Align, 0)) // Align is set aside for rounding up
	if elementBytes > 0 && count > bytesLeft/uint(elementBytes) {
		return 0, false
	}
	begin = l.size
	end := begin + int(count)*elementBytes
	l.size = (end + Align - 1) / Align * Align
	return begin, true
}

func columnSizeError(name string, count int, unit string, unitBytes int) error {
	return fmt.Errorf("batch: column %s is too large to allocate (%d %s of %d bytes each)", name, count, unit, unitBytes)
}

// Fields returns the columns. The caller must not change them.
func (l Layout) Fields() []Field { return l.fields }

// Rows returns the number of rows, including padding.
func (l Layout) Rows() int { return l.rows }

// Size returns the number of bytes needed to store a batch with this layout.
func (l Layout) Size() int { return l.size }

// At returns column i of a slab, without a copy.
func (l Layout) At(slab []byte, i int) Column {
	span := l.spans[i]
	if slab == nil && l.Size() > 0 {
		panic(fmt.Sprintf("batch: cannot access column %q: the batch was released or is in device memory; "+
			"to use a batch after the loop body returns, copy it or call Retain", l.fields[i].Name))
	}
	c := Column{Field: l.fields[i], Rows: l.rows, Data: slab[span.begin:span.end:span.end], Bool: span.isBool}
	if c.Ragged() {
		offsetBytes := slab[span.offsetsBegin:][:4*(l.rows+1)]
		c.Offsets = View[int32](Column{Field: Field{Name: c.Name, Type: Int32}, Data: offsetBytes})
	}
	return c
}

// Offset returns the position in a slab, in bytes, of the values of the named
// column. Use it for device memory that the host can't access. It panics if
// there is no such column.
func (l Layout) Offset(name string) (offset int, f Field) {
	i := l.columnIndex(name)
	return l.spans[i].begin, l.fields[i]
}

// Offsets returns the position in a slab, in bytes, of the offsets of the named
// ragged column, and its number of items. It panics if there is no such column
// or it isn't ragged.
func (l Layout) Offsets(name string) (offset, items int) {
	i := l.columnIndex(name)
	if !l.fields[i].Ragged() {
		panic(fmt.Sprintf("batch: column %v has no offsets because it is not ragged", l.fields[i]))
	}
	return l.spans[i].offsetsBegin, l.spans[i].itemCount
}

// Column returns the named column of a slab, without a copy. It panics if there
// is no such column.
func (l Layout) Column(slab []byte, name string) Column { return l.At(slab, l.columnIndex(name)) }

// columnIndex returns the index of the named column. It panics if there is no such column.
func (l Layout) columnIndex(name string) int {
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

// IsBool reports whether the named column has [Column.Bool] set. It also works for a batch in GPU memory.
func (l *Layout) IsBool(name string) bool {
	i := slices.IndexFunc(l.fields, func(f Field) bool { return f.Name == name })
	return i >= 0 && l.spans[i].isBool
}
