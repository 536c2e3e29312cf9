package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// ErrNoValue indicates that none of the rows contains a value.
var ErrNoValue = Mark(errors.New("all rows are empty; add data to the file, or exclude it"), ErrIrregular)

// Rows builds blocks of columns from individual rows, for row-oriented formats. Call Set for each value of a row,
// then End. Call Flush after the last row.
//
// Values that are not set are null. A column's type is widened when a value requires it.
type Rows struct {
	file         string               // the file name, for error messages
	write        func([]Column) error // receives each block; if nil, rows accumulate until Take is called
	columns      []*Builder
	byName       map[string]*Builder
	nextColumn   int // the index of the column expected next; rows usually set columns in the same order
	baseRow      int // the number of rows already written or skipped
	pendingRows  int // the number of complete rows not yet written
	pendingBytes int // the size of the values not yet written
	scratch      [16]byte
	spare        []*Builder // builders from before Reset, kept to reuse their memory

	tracksColumnKeys bool  // whether each new column is added to keys
	keys             []Key // the JSON keys seen so far, possibly with duplicates
	committedKeys    int   // the number of keys that come from complete rows
}

// Builder builds a Column one row at a time.
type Builder struct {
	Column
	index        int     // the position in Rows.columns
	firstRow     int     // the row in which the column first appeared
	spareData    []byte  // a recycled buffer that becomes Data when the first value is added
	spareOffsets []int32 // a recycled buffer for Offsets
}

// Value types for Rows.Set. Text is a string held in a byte slice, and Image is an encoded image file. JSON encodes a
// value that no other column type can represent, such as a list of strings.
type (
	Text  []byte
	Image []byte
	JSON  []byte
)

// Ref is a reference to a byte range in Part.File, which must be uncompressed. If a column contains a Ref, all its
// values must be Refs of the same Kind: ipcfile.Image or ipcfile.Bytes.
//
// In a folder dataset, a Ref refers to a whole file: Begin is the file's index in Set.Files, and End-Begin is its
// size.
type Ref struct {
	Kind       ipcfile.Kind
	Begin, End int64
}

// NewRows returns a Rows that passes blocks of about 1 MiB to write. file is the name used in error messages.
func NewRows(file string, write func([]Column) error) *Rows {
	return &Rows{file: file, write: write, byName: map[string]*Builder{}}
}

// Set sets the named column of the current row to a copy of value. The value must be nil, a bool, int64, float64,
// string, Text, []byte, Image, JSON or Ref, or a single-row batch.Column that holds a tensor or list.
func (r *Rows) Set(name string, value any) error {
	b := r.Column(name)
	if b.Rows > r.pendingRows {
		return r.Err(fmt.Errorf("the row has two values for column %q", name))
	}
	b.AddNulls(r.pendingRows - b.Rows)
	var data []byte
	kind, field := ipcfile.Number, batch.Field{Name: name}
	bytes := func(k ipcfile.Kind, v []byte) {
		kind = k
		field.Type = batch.Uint8
		field.Shape = Ragged
		data = v
	}
	switch v := value.(type) {
	case nil:
		b.AddNulls(1)
		return nil
	case int64:
		field.Type, data = batch.Int64, binary.NativeEndian.AppendUint64(r.scratch[:0], uint64(v))
	case float64:
		field.Type, data = batch.Float64, binary.NativeEndian.AppendUint64(r.scratch[:0], math.Float64bits(v))
	case bool:
		kind = ipcfile.Bool
		field.Type = batch.Uint8
		data = append(r.scratch[:0], 0)
		if v {
			data[0] = 1
		}
	case string:
		bytes(ipcfile.Text, []byte(v))
	case Text:
		bytes(ipcfile.Text, v)
	case []byte:
		bytes(ipcfile.Bytes, v)
	case Image:
		bytes(ipcfile.Image, v)
	case JSON:
		bytes(ipcfile.JSON, v)
	case Ref:
		kind = v.Kind
		field.Type = batch.Int64
		field.Shape = []int{2}
		data = binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(r.scratch[:0], uint64(v.Begin)), uint64(v.End))
	case batch.Column:
		field.Type = v.Type
		field.Shape = v.Shape
		data = v.Data
	default:
		panic("format: unsupported value type " + reflect.TypeOf(value).String()) // %T would make every value escape to the heap
	}
	r.pendingBytes += len(data)
	if r.pendingBytes > MaxBlockBytes {
		return r.Err(fmt.Errorf("the row exceeds the size limit of %d bytes", MaxBlockBytes))
	}
	return r.Err(b.add(kind, field, data))
}

const (
	// BlockBytes is the target size of a block. Stored shard boundaries depend on it.
	BlockBytes = 1 << 20
	// MaxBlockBytes is the maximum size of a block, and therefore also of a row.
	MaxBlockBytes = 1 << 30
)

// End completes the current row, and writes the block if it is full.
func (r *Rows) End() error {
	r.nextColumn = 0
	r.pendingRows++
	r.committedKeys = len(r.keys)
	if r.write == nil || r.pendingBytes < BlockBytes && r.pendingRows*max(8, len(r.columns)) < BlockBytes { // nulls take memory, too
		return nil
	}
	return r.Flush()
}

// Flush writes the buffered rows as a block.
func (r *Rows) Flush() error {
	columns, err := r.Take()
	if len(columns) == 0 || err != nil {
		return err
	}
	if err := r.write(columns); err != nil {
		return err
	}
	for _, b := range r.columns {
		b.clear()
	}
	r.baseRow += r.pendingRows
	r.pendingRows = 0
	r.pendingBytes = 0
	return nil
}

// Take returns the buffered rows as a block, without clearing the buffer.
func (r *Rows) Take() ([]Column, error) {
	if r.pendingRows == 0 {
		return nil, nil
	}
	if len(r.columns) == 0 {
		return nil, fmt.Errorf("%s: %w", r.file, ErrNoValue)
	}
	columns := make([]Column, len(r.columns))
	for i, b := range r.columns {
		b.AddNulls(r.pendingRows - b.Rows)
		columns[i] = b.Column
		columns[i].Keys = r.keys
	}
	return columns, nil
}

// Reset discards r's rows, columns and write function, and restarts it at the given row of file. It keeps the column
// buffers for reuse.
func (r *Rows) Reset(file string, row int) {
	r.spare = append(r.spare[:0], r.columns...)
	clear(r.byName)
	*r = Rows{file: file, columns: r.columns[:0], byName: r.byName, baseRow: row, spare: r.spare}
}

// Err wraps err in a RowError for the current row. It returns err unchanged if it is nil or already contains a
// RowError.
func (r *Rows) Err(err error) error {
	if _, ok := errors.AsType[*RowError](err); ok || err == nil {
		return err
	}
	return &RowError{r.file, r.baseRow + r.pendingRows, err}
}

// ErrAt is like Err, but also adds the line number in a text file.
func (r *Rows) ErrAt(line int, err error) error {
	if e, ok := errors.AsType[*RowError](err); ok {
		err = e.Err
	}
	if e, ok := err.(*lineError); ok {
		err = e.err
	}
	return r.Err(&lineError{line, err})
}

// Column returns the builder for the named column, creating it if necessary.
func (r *Rows) Column(name string) *Builder {
	if r.nextColumn < len(r.columns) && r.columns[r.nextColumn].Name == name {
		r.nextColumn++
		return r.columns[r.nextColumn-1]
	}
	b := r.byName[name]
	if b == nil {
		if at := len(r.columns); at < len(r.spare) && r.spare[at] != nil {
			b, r.spare[at] = r.spare[at], nil
		} else {
			b = new(Builder)
		}
		*b = Builder{index: len(r.columns), firstRow: r.baseRow + r.pendingRows, spareData: b.Data, spareOffsets: b.Offsets}
		b.Name = name
		if r.tracksColumnKeys {
			r.AddKey(Key{Name: name}, len(r.keys)-1)
		}
		r.byName[name], r.columns = b, append(r.columns, b)
	}
	r.nextColumn = b.index + 1
	return b
}

// AddNulls appends n null rows.
func (b *Builder) AddNulls(n int) {
	if n <= 0 {
		return
	}
	if b.Null == nil {
		b.Null = make([]bool, b.Rows)
	}
	for range n {
		b.Null = append(b.Null, true)
	}
	b.Rows += n
	if b.Ragged() {
		for range n {
			b.Offsets = append(b.Offsets, b.Offsets[len(b.Offsets)-1])
		}
	} else if b.Kind != "" {
		b.Data = append(b.Data, make([]byte, n*b.RowBytes())...)
	}
}

// add appends a non-null row with the given type and data, widening the column's type if necessary.
func (b *Builder) add(kind ipcfile.Kind, field batch.Field, data []byte) (err error) {
	if b.Kind == "" && b.Rows == 0 { // a fast path, because wide rows create many columns
		b.Field = field
		b.Kind = kind
		b.Data = b.spareData[:0]
		b.spareData = nil
		if b.Ragged() {
			b.Offsets, b.spareOffsets = append(b.spareOffsets[:0], 0), nil
		}
	} else if sameType := kind == b.Kind && field.Type == b.Field.Type; !sameType || !b.acceptsShape(field.Shape) {
		value := Column{Column: batch.Column{Field: field, Rows: 1, Data: data}, Kind: kind}
		if value.Ragged() {
			value.Offsets = []int32{0, int32(len(data) / field.Item().RowBytes())}
		}
		to, err := Merge(b.Column, value)
		if err != nil {
			return Mark(err, ErrIrregular)
		}
		b.Column, data = b.As(to), value.As(to).Data
		b.Data, b.spareData = append(b.spareData[:0], b.Data...), nil
		if b.Ragged() {
			b.Offsets, b.spareOffsets = append(b.spareOffsets[:0], b.Offsets...), nil
		}
	}
	if b.Data, err = memory.Append(b.Data, data...); err != nil {
		return err
	}
	if b.Null != nil {
		b.Null = append(b.Null, false)
	}
	b.Rows++
	if b.Ragged() {
		b.Offsets = append(b.Offsets, b.Offsets[len(b.Offsets)-1]+int32(len(data)/b.Item().RowBytes()))
	}
	return nil
}

// acceptsShape reports whether a row with the given shape can be appended without changing the column's shape.
func (b *Builder) acceptsShape(shape []int) bool {
	if len(shape) != len(b.Shape) {
		return false
	}
	for i, size := range b.Shape {
		isRagged := i == 0 && size < 0
		if shape[i] != size && !isRagged { // a ragged column accepts any first dimension
			return false
		}
	}
	return true
}

// clear removes all rows, but keeps the column's type and buffers.
func (b *Builder) clear() {
	b.Rows = 0
	b.Data = b.Data[:0]
	b.Null = nil
	if b.Ragged() {
		b.Offsets = b.Offsets[:1]
	}
}

// MaxAbsent limits how many more columns a file may have than its widest row. If every row introduced new columns,
// the nulls would take time and memory quadratic in the number of rows.
const MaxAbsent = 2048

// Truncate discards all but the first n rows.
func (b *Builder) Truncate(n int) {
	if b.Null != nil {
		b.Null = b.Null[:n]
	}
	if b.Ragged() {
		b.Offsets = b.Offsets[:n+1]
		b.Data = b.Data[:int(b.Offsets[n])*b.Item().RowBytes()]
	} else if b.Kind != "" {
		b.Data = b.Data[:n*b.RowBytes()]
	}
	b.Rows = n
}

// The following methods are for decoders that append to a Builder directly.

// File returns the name of the file.
func (r *Rows) File() string { return r.file }

// Row returns the number of the current row in the file.
func (r *Rows) Row() int { return r.baseRow + r.pendingRows }

// Len returns the number of complete rows that have not been written yet.
func (r *Rows) Len() int { return r.pendingRows }

// Width returns the number of columns.
func (r *Rows) Width() int { return len(r.columns) }

// Lookup returns the builder for the named column, or nil if there is none.
func (r *Rows) Lookup(name string) *Builder { return r.byName[name] }

// Advance completes n rows that the caller has appended directly to the builders. Unlike End, it never writes a
// block.
func (r *Rows) Advance(n int) { r.pendingRows += n }
