package ipcfile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/storage/format/strips"
)

// In a packed file, the values of small columns are interleaved row by row and stored in the last Arrow column. Each
// packed column leaves a placeholder at its original position: an empty struct, or a list of empty structs. The
// placeholder carries the column's validity bitmaps, and its metadata records the original type.

const (
	packedKey       = "shardfeed.packed" // the field metadata key
	packedRows      = "rows"             // metadata value that marks the column of packed rows
	maxPackedBytes  = 64                 // columns with more bytes per row are not packed
	packedAlignment = 8                  // packed rows are padded to a multiple of this size
)

// packedColumn describes a small column that is interleaved with other columns in row-major order. It is stored as
// JSON in the Arrow field metadata.
type packedColumn struct {
	Type   batch.Type `json:"type"`
	Shape  []int      `json:"shape,omitempty"`
	Kind   Kind       `json:"kind"`
	Offset int        `json:"offset"` // byte offset of the column within each packed row
}

// Packing describes the layout of small columns in packed rows.
type Packing struct {
	Size int // bytes per packed row, or 0 if no column is packed

	columns []*packedColumn // one entry per column; nil if the column is not packed
	groups  [][]int         // indexes of the columns that are copied together, ordered by offset
}

// NewPacking computes the packed layout for the small columns in fields. Nothing is packed unless there are at least
// two.
func NewPacking(fields []batch.Field, opts Options) Packing {
	all, size := make([]*packedColumn, len(fields)), 0
	var groups [][]int
	var order []int
	for i, f := range fields {
		if n := f.RowBytes(); 0 < n && n <= maxPackedBytes && !slices.Contains(opts.Refs, f.Name) {
			kind := Number
			if opts.Kinds[f.Name] == Bool && f.Type == batch.Uint8 {
				kind = Bool
			}
			all[i] = &packedColumn{Type: f.Type, Shape: f.Shape, Kind: kind}
			order = append(order, i)
		}
	}
	if len(order) < 2 {
		return Packing{columns: make([]*packedColumn, len(fields))}
	}
	// Sort by decreasing type size so that all values are aligned. Keep columns of the same type adjacent so that a
	// matrix made from them takes a single copy.
	slices.SortStableFunc(order, func(a, b int) int {
		x, y := all[a].Type, all[b].Type
		return cmp.Or(y.Size()-x.Size(), int(x)-int(y))
	})
	for _, i := range order {
		all[i].Offset = size
		size += all[i].field().RowBytes()
	}
	for len(order) > 0 {
		n, first := 1, fields[order[0]].RowBytes()
		differsInSize := func(i int) bool { return fields[i].RowBytes() != first }
		if k := strips.Columns(first); len(order) >= k && !slices.ContainsFunc(order[:k], differsInSize) {
			n = k
		}
		groups = append(groups, order[:n:n])
		order = order[n:]
	}
	return Packing{(size + packedAlignment - 1) / packedAlignment * packedAlignment, all, groups}
}

// Offset returns the byte offset of the column within a packed row, or -1 if the column is not packed.
func (p *Packing) Offset(column int) int {
	if p.columns[column] == nil {
		return -1
	}
	return p.columns[column].Offset
}

func (p *packedColumn) field() batch.Field { return batch.Field{Type: p.Type, Shape: p.Shape} }

// placeholderField returns the Arrow field that represents the packed column in the schema. The field has the
// column's shape and records its nulls, but stores no values.
func (p *packedColumn) placeholderField(name string) arrow.Field {
	text, err := stablejson.Marshal(p)
	if err != nil {
		panic(err) // only an invalid type can fail, and batch.NewLayout has ruled that out
	}
	c := arrow.Field{Name: name, Type: arrow.StructOf(), Nullable: true, Metadata: arrow.NewMetadata([]string{packedKey}, []string{string(text)})}
	for _, d := range slices.Backward(p.Shape) {
		c = arrow.Field{Name: name, Type: arrow.FixedSizeListOfField(int32(d), c), Nullable: true}
	}
	return c
}

// packedRowsField returns the Arrow field that stores the interleaved values of all packed columns. size is the
// number of bytes per row.
func packedRowsField(size int) arrow.Field {
	return arrow.Field{
		Name:     packedKey,
		Type:     arrow.FixedSizeListOf(int32(size), arrow.PrimitiveTypes.Uint8),
		Metadata: arrow.NewMetadata([]string{packedKey}, []string{packedRows}),
	}
}

// packRows interleaves the small columns row by row, as specified by w.packing, and returns them as a single column.
// The result is valid until the next call. Nulls are stored as zeros, which readers rely on.
func (w *Writer) packRows(columns []batch.Column, null []Null) batch.Column {
	rows := columns[0].Rows
	w.packBuffer = slices.Grow(w.packBuffer[:0], rows*w.packing.Size)[:rows*w.packing.Size]
	w.packing.Pack(w.packBuffer, columns)
	for i, masks := range null {
		at, rowBytes, valueBytes := w.packing.Offset(i), columns[i].RowBytes(), columns[i].Type.Size()
		if at < 0 {
			continue
		}
		for row, isNull := range masks.Rows {
			if isNull {
				clear(w.packBuffer[row*w.packing.Size+at:][:rowBytes])
			}
		}
		for k, isNull := range masks.Values {
			if offset := k * valueBytes; isNull {
				clear(w.packBuffer[offset/rowBytes*w.packing.Size+at+offset%rowBytes:][:valueBytes])
			}
		}
	}
	return batch.Column{Rows: rows, Data: w.packBuffer}
}

// Pack interleaves the packed columns into dst, row by row. It leaves the padding bytes unchanged.
func (p *Packing) Pack(dst []byte, columns []batch.Column) {
	rows := len(dst) / p.Size
	const rowsAtOnce = 64 // so that the rows stay in the CPU cache
	for first := 0; first < rows; first += rowsAtOnce {
		n := min(rowsAtOnce, rows-first)
		to := dst[first*p.Size : (first+n)*p.Size]
		for _, group := range p.groups {
			i := group[0]
			size, at := columns[i].RowBytes(), p.columns[i].Offset
			if len(group) > 1 {
				var from [strips.Size / 4][]byte
				for i, k := range group {
					from[i] = columns[k].Data[first*size : (first+n)*size]
				}
				strips.Join(to[at:], p.Size, from[:len(group)], size)
				continue
			}
			strips.Spread(to[at:], p.Size, columns[i].Data[first*size:(first+n)*size], size)
		}
	}
}

// addPacked validates a packed (row-interleaved) column and adds it to the file's columns. text is the column's JSON
// metadata, and last is its innermost nesting level.
func (s *schemaParser) addPacked(p partialColumn, last level, text []byte) {
	var in packedColumn
	s.namesLeft -= len(text)
	if s.namesLeft < 0 || len(text) > 1000 {
		p.setError(errors.New("malformed packed column: metadata is too long"))
	} else if err := json.Unmarshal(text, &in); err != nil {
		p.setError(fmt.Errorf("malformed packed column: invalid metadata: %w", err))
	} else if in.Kind != Number && in.Kind != Bool {
		p.setError(fmt.Errorf("malformed packed column: expected numbers or booleans, but got %q", in.Kind))
	} else if !slices.Equal(in.Shape, p.shape) {
		p.setError(fmt.Errorf("malformed packed column: shape %v in the metadata does not match shape %v in the schema",
			in.Shape, p.shape))
	}
	s.appendColumn(p, Column{Field: in.field(), Kind: in.Kind, levels: append(slices.Clip(p.levels), last), offset: in.Offset}, nil)
}

// Packed returns the column that stores the packed rows, and the byte offset of c within each row. It returns nil if
// c is not packed, or if c was converted by AsLists, because its rows are then copied individually.
func (c Column) Packed() (rows *Column, offset int) {
	if c.listLength > 0 {
		return nil, 0
	}
	return c.packedRows, c.offset
}

// linkPackedColumns links each packed column to the Arrow column that stores the interleaved values, and validates
// its offset. That storage column is described by last, the final field of the schema, and is removed from f.fields.
func (f *File) linkPackedColumns(last table) {
	var rows *Column
	if string(metadataValue(last, slotFieldMetadata, packedKey)) == packedRows {
		c := f.fields[len(f.fields)-1]
		if c.err == nil && c.column.isFixedSizeListOf(batch.Uint8) {
			rows, f.fields = &c.column, f.fields[:len(f.fields)-1]
		}
	}
	for i := range f.fields {
		c := &f.fields[i]
		if n := len(c.column.levels); c.err != nil || n == 0 || c.column.levels[n-1].kind != typeStruct {
			continue
		}
		c.column.packedRows = rows
		size, offset := c.column.Field.RowBytes(), c.column.offset
		if rows == nil {
			c.err = errors.New("the Arrow file is corrupt: the data that its schema declares for this column is missing or invalid")
		} else if rowSize := rows.Field.RowBytes(); !c.column.fitsPackedRow(rowSize) {
			c.err = fmt.Errorf("malformed packed column: invalid size %d or offset %d for a row of %d bytes", size, offset, rowSize)
		}
	}
}

// fitsPackedRow reports whether the column's byte range lies within a packed row of rowSize bytes, and both the
// column and the row are correctly aligned.
func (c Column) fitsPackedRow(rowSize int) bool {
	size := c.Field.RowBytes()
	isValidSize := 1 <= size && size <= rowSize
	isValidOffset := 0 <= c.offset && c.offset <= rowSize-size
	if !isValidSize || !isValidOffset {
		return false
	}
	return c.offset%c.Field.Type.Size() == 0 && rowSize%packedAlignment == 0
}

// isFixedSizeListOf reports whether the column is a one-dimensional fixed-size list with elements of type typ.
func (c Column) isFixedSizeListOf(typ batch.Type) bool {
	return len(c.levels) == 2 && c.levels[0].kind == typeFixedSizeList && c.Field.Type == typ
}

// packedValues locates the values of the packed column c in record batch r. nulls holds the column's validity
// bitmaps, and is nil if the column has no nulls.
func (c Column) packedValues(r recordBatch, nulls []validityBitmap) (v Values, err error) {
	if v, err = c.packedRows.locateValues(r); err != nil {
		return v, fmt.Errorf("failed to read packed rows: %w", err)
	}
	v.Conversion = &Conversion{stride: c.packedRows.Field.RowBytes(), offset: c.offset, valueNulls: nulls, fill: c.Fill}
	return v, nil
}
