package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// ErrNoValue says that no row had a value.
var ErrNoValue = Mark(errors.New("all rows are empty; add data to the file, or exclude it"), ErrIrregular)

// Rows makes columns of single rows, for formats that have one row after the other.
// Call Set for each value of a row, then End. Call Flush after the last row.
//
// Rows without a value are null. A column gets a wider type if a row needs it.
type Rows struct {
	file    string               // for errors
	write   func([]Column) error // or nil for all rows together: see Take
	columns []*Builder
	byName  map[string]*Builder
	next    int // the column after the last one that was set: rows usually have the same order
	row     int // the number of rows that were written
	rows    int // the number of complete rows since then
	bytes   int // their size
	scratch [16]byte
	old     []*Builder // whose memory can be used again

	listsKeys bool
	keys      []Key // some may come twice
	endedKeys int   // how many of them are from complete rows
}

// Builder is a column that grows by one row at a time.
type Builder struct {
	Column
	at      int    // its index
	since   int    // the row that had it first
	data    []byte // memory for the first value
	offsets []int32
}

// Types of values for Set. Text is a string in another memory, Image an image file,
// and JSON a value that no column can have, such as a list of texts.
type (
	Text  []byte
	Image []byte
	JSON  []byte
)

// Ref refers to bytes that stay in Part.File, which isn't compressed. If a column has a
// reference, all its values must be references of that kind: ipcfile.Image or Bytes.
//
// In a folder, it refers to a whole file: Begin is its index in Set.Files, and End-Begin its size.
type Ref struct {
	Kind       ipcfile.Kind
	Begin, End int64
}

// NewRows returns Rows of a file. They are passed to write, about 1 MiB at a time.
func NewRows(file string, write func([]Column) error) *Rows {
	return &Rows{file: file, write: write, byName: map[string]*Builder{}}
}

// Set sets the value of a column in the current row. The value is nil, a bool, an
// int64, a float64, a string, Text, bytes, an Image, JSON, a Ref, or a batch.Column
// with one row, which is a tensor or a list. Set doesn't keep its memory.
func (r *Rows) Set(name string, value any) error {
	b := r.Column(name)
	if b.Rows > r.rows {
		return r.Err(fmt.Errorf("the row has two values for column %q", name))
	}
	b.AddNulls(r.rows - b.Rows)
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
		panic("format: unsupported value type " + reflect.TypeOf(value).String()) // with %T, each value would be allocated
	}
	r.bytes += len(data)
	if r.bytes > MaxBlockBytes {
		return r.Err(fmt.Errorf("the row exceeds the size limit of %d bytes", MaxBlockBytes))
	}
	return r.Err(Mark(b.add(kind, field, data), ErrIrregular))
}

const (
	// BlockBytes is the usual size of a block. Stored shard boundaries depend on it.
	BlockBytes = 1 << 20
	// MaxBlockBytes limits the size of a block, and so of a row.
	MaxBlockBytes = 1 << 30
)

// End ends a row.
func (r *Rows) End() error {
	r.next = 0
	r.rows++
	r.endedKeys = len(r.keys)
	if r.write == nil || r.bytes < BlockBytes && r.rows*max(8, len(r.columns)) < BlockBytes { // nulls take memory, too
		return nil
	}
	return r.Flush()
}

// Flush writes the rows that were not written yet.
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
	r.row += r.rows
	r.rows = 0
	r.bytes = 0
	return nil
}

// Take returns the rows that were not written yet.
func (r *Rows) Take() ([]Column, error) {
	if r.rows == 0 {
		return nil, nil
	}
	if len(r.columns) == 0 {
		return nil, fmt.Errorf("%s: %w", r.file, ErrNoValue)
	}
	columns := make([]Column, len(r.columns))
	for i, b := range r.columns {
		b.AddNulls(r.rows - b.Rows)
		columns[i] = b.Column
		columns[i].Keys = r.keys
	}
	return columns, nil
}

// Reset starts anew with a row of a file. It reuses the memory of the old rows.
func (r *Rows) Reset(file string, row int) {
	r.old = append(r.old[:0], r.columns...)
	clear(r.byName)
	*r = Rows{file: file, columns: r.columns[:0], byName: r.byName, row: row, old: r.old}
}

// Err adds the current row to an error, unless that has one. It returns nil if err is nil.
func (r *Rows) Err(err error) error {
	if _, ok := errors.AsType[*RowError](err); ok || err == nil {
		return err
	}
	return &RowError{r.file, r.row + r.rows, err}
}

// ErrAt is like Err, but also adds the line number in a text file.
func (r *Rows) ErrAt(line int, err error) error {
	if e, ok := errors.AsType[*RowError](err); ok {
		err = e.Err
	}
	return r.Err(&lineError{line, err})
}

// Column returns the column with the name. It adds a new one if there is none.
func (r *Rows) Column(name string) *Builder {
	if r.next < len(r.columns) && r.columns[r.next].Name == name {
		r.next++
		return r.columns[r.next-1]
	}
	b := r.byName[name]
	if b == nil {
		if at := len(r.columns); at < len(r.old) && r.old[at] != nil {
			b, r.old[at] = r.old[at], nil
		} else {
			b = new(Builder)
		}
		*b = Builder{at: len(r.columns), since: r.row + r.rows, data: b.Data, offsets: b.Offsets}
		b.Name = name
		if r.listsKeys {
			r.AddKey(Key{Name: name}, len(r.keys)-1)
		}
		r.byName[name], r.columns = b, append(r.columns, b)
	}
	r.next = b.at + 1
	return b
}

// AddNulls adds n rows that are null.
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

// add adds a row with a value.
func (b *Builder) add(kind ipcfile.Kind, field batch.Field, data []byte) error {
	if b.Kind == "" && b.Rows == 0 { // wide rows begin many columns, so this has to be fast
		b.Field = field
		b.Kind = kind
		b.Data = b.data[:0]
		b.data = nil
		if b.Ragged() {
			b.Offsets, b.offsets = append(b.offsets[:0], 0), nil
		}
	} else if fits := kind == b.Kind && field.Type == b.Field.Type && len(field.Shape) == len(b.Shape); !fits || !b.Ragged() && !slices.Equal(field.Shape, b.Shape) || len(b.Shape) > 1 && !slices.Equal(field.Shape[1:], b.Shape[1:]) {
		value := Column{Column: batch.Column{Field: field, Rows: 1, Data: data}, Kind: kind}
		if value.Ragged() {
			value.Offsets = []int32{0, int32(len(data) / field.Item().RowBytes())}
		}
		to, err := Merge(b.Column, value)
		if err != nil {
			return err
		}
		b.Column, data = b.As(to), value.As(to).Data
		b.Data, b.data = append(b.data[:0], b.Data...), nil
		if b.Ragged() {
			b.Offsets, b.offsets = append(b.offsets[:0], b.Offsets...), nil
		}
	}
	if b.Null != nil {
		b.Null = append(b.Null, false)
	}
	b.Rows++
	b.Data = append(b.Data, data...)
	if b.Ragged() {
		b.Offsets = append(b.Offsets, b.Offsets[len(b.Offsets)-1]+int32(len(data)/b.Item().RowBytes()))
	}
	return nil
}

// clear removes all rows, and keeps the type and the memory.
func (b *Builder) clear() {
	b.Rows = 0
	b.Data = b.Data[:0]
	b.Null = nil
	if b.Ragged() {
		b.Offsets = b.Offsets[:1]
	}
}

// MaxAbsent limits the columns that even the widest row of a file lacks. Their nulls would take
// time and memory for the square of the rows.
const MaxAbsent = 2048

// Truncate removes the rows from n on.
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

// The next methods are for decoders that append to a Builder themselves.

// File returns the name of the file.
func (r *Rows) File() string { return r.file }

// Row returns the number of the current row in the file.
func (r *Rows) Row() int { return r.row + r.rows }

// Len returns the number of complete rows that weren't written yet.
func (r *Rows) Len() int { return r.rows }

// Width returns the number of columns.
func (r *Rows) Width() int { return len(r.columns) }

// Lookup returns the column with a name, or nil.
func (r *Rows) Lookup(name string) *Builder { return r.byName[name] }

// Advance ends n rows that the caller has appended to the columns. It writes nothing.
func (r *Rows) Advance(n int) { r.rows += n }
