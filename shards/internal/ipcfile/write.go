package ipcfile

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Writer writes a file and computes its checksum.
type Writer struct {
	schema *arrow.Schema
	arrow  *ipc.FileWriter
	name   string
	to     io.Writer
	f      *os.File // nil for Encode, like buf
	buf    *bufio.Writer
	size   int64
	crc    uint32
	sync   func() error

	typed   *Typed
	packing Packing
	rows    []byte // the packed columns of a record batch
}

// hugePage is how much is written at once. Linux can then keep it in one huge page, from
// which random rows are read faster.
const hugePage = 2 << 20

// reservingFile is a file that reserves room on the disk before it writes. On ext4, writing then
// takes a third less time.
type reservingFile struct {
	*os.File
	size       int64
	isVolatile bool // whether nobody will sync it
}

// Write implements io.Writer.
func (f *reservingFile) Write(p []byte) (int, error) {
	if len(p) >= hugePage {
		disk.Reserve(f.File, f.size, int64(len(p)))
	}
	n, err := f.File.Write(p)
	if n >= hugePage && !f.isVolatile {
		disk.StartSync(f.File, f.size, int64(n))
	}
	f.size += int64(n)
	return n, err
}

// buffers are used again, since small files would spend most of their time on them.
var buffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, hugePage) }}

// CRC32C is the polynomial of the checksums. Hardware computes it, and object
// stores use it.
var CRC32C = crc32.MakeTable(crc32.Castagnoli)

// Options say what the columns hold, by their names.
type Options struct {
	Kinds   map[string]Kind // of columns that don't have numbers or bytes
	Classes map[string][]string
	Index   []string // see File.Index
	Paths   Paths
	// Meanings has the stored form of each value.Meaning.
	Meanings map[string]string
	// Volatile files can be made again: Close doesn't sync them to disk.
	Volatile bool
	// Pack stores small columns side by side.
	Pack bool
	// ByteLists stores ragged uint8 of the kind Number as lists, so that they keep that kind. Otherwise
	// they are binary.
	ByteLists bool
	// Refs are columns that have references instead of bytes: see File.SetOriginal.
	Refs []string
	// Typed, unless it is nil, replaces Kinds, Classes and Meanings.
	Typed *Typed
}

// Typed gives columns Arrow types that batches don't have.
type Typed struct {
	Schema *arrow.Schema
	// Data returns the array for some rows of a column, or nil if the column has the bytes of that array.
	Data func(column int, rows batch.Column) (arrow.ArrayData, error)
}

// Create creates a file with the columns. The caller calls Close or Abort.
func Create(name string, fields []batch.Field, opts Options) (*Writer, error) {
	if err := checkTypes(fields); err != nil {
		return nil, err
	}
	f, err := os.Create(name)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	w := &Writer{name: name, f: f, buf: buffers.Get().(*bufio.Writer), sync: f.Sync}
	w.to = w.buf
	w.buf.Reset(&reservingFile{File: f, isVolatile: opts.Volatile})
	if opts.Volatile {
		w.sync = func() error { return nil }
	}
	if err := w.begin(fields, opts); err != nil {
		f.Close()
		return nil, err
	}
	return w, nil
}

// checkTypes fails if Arrow lacks the type of a column.
func checkTypes(fields []batch.Field) error {
	for _, f := range fields {
		if f.Type == batch.BFloat16 {
			return fmt.Errorf("shards: cannot write column %v because Arrow does not support bfloat16; use float16 or float32", f)
		}
	}
	return nil
}

// Record is the columns of a record batch, and their nulls.
type Record struct {
	Columns []batch.Column
	Null    []Null
}

// Encode writes a whole file to a writer. name is for errors.
func Encode(to io.Writer, name string, fields []batch.Field, opts Options, records []Record) error {
	if err := checkTypes(fields); err != nil {
		return err
	}
	w := &Writer{name: name, to: to}
	if err := w.begin(fields, opts); err != nil {
		return err
	}
	for _, r := range records {
		if err := w.Write(r.Columns, r.Null); err != nil {
			return err
		}
	}
	return w.arrow.Close()
}

// encodedSize estimates how many bytes Encode writes. It errs on the high side, except for long metadata such as the
// names of many classes.
func encodedSize(fields []batch.Field, records []Record) int {
	const (
		perFile   = 4096
		perField  = 512 // for each level of its type: the schema is stored twice
		perRecord = 512
		perArray  = 256 // its node, and the positions and padding of its buffers
	)
	size, arrays := perFile, 0
	for _, f := range fields {
		size += 2*len(f.Name) + perField*(1+len(f.Shape))
		arrays += 1 + len(f.Shape)
	}
	for _, r := range records {
		size += perRecord + perArray*arrays + packedUnit*r.Columns[0].Rows
		for _, c := range r.Columns {
			size += len(c.Data) + 9*len(c.Offsets) // an image also has the offsets and nulls of its path
		}
		for _, null := range r.Null {
			size += (len(null.Rows) + len(null.Values)) / 8
		}
	}
	return size
}

func (w *Writer) begin(fields []batch.Field, opts Options) error {
	err := w.setSchema(fields, opts)
	if err == nil {
		w.arrow, err = ipc.NewFileWriter(output{w}, ipc.WithSchema(w.schema))
	}
	if err != nil {
		return fmt.Errorf("shards: %s: %w", w.name, err)
	}
	return nil
}

func (w *Writer) setSchema(fields []batch.Field, opts Options) error {
	w.packing.packed = make([]*packed, len(fields))
	if w.typed = opts.Typed; w.typed != nil {
		metadata := withIndex(w.typed.Schema.Metadata(), opts.Index)
		w.schema = arrow.NewSchema(w.typed.Schema.Fields(), &metadata)
		return nil
	}
	if opts.Pack {
		w.packing = NewPacking(fields, opts)
	}
	var columns []arrow.Field
	for i, f := range fields {
		column := arrow.Field{Name: f.Name, Type: arrowType(f), Nullable: true}
		switch kind := opts.Kinds[f.Name]; {
		case w.packing.packed[i] != nil:
			column = w.packing.packed[i].column(f.Name)
		case slices.Contains(opts.Refs, f.Name):
			column.Metadata = arrow.NewMetadata([]string{refsKey}, []string{string(kind)})
		case kind == Bool && f.Type == batch.Uint8:
			column.Type = nested(f, arrow.FixedWidthTypes.Boolean)
		case kind == Number && opts.ByteLists:
			column.Type = nested(f, Numbers[f.Type])
		case kind == Value:
			column.Metadata = arrow.NewMetadata([]string{valueKey}, []string{"1"})
		case kind == Image && column.Type == arrow.BinaryTypes.Binary:
			column.Type = ImageType
		case (kind == Text || kind == JSON) && column.Type == arrow.BinaryTypes.Binary:
			column.Type = arrow.BinaryTypes.String
			if kind == JSON {
				column.Metadata = arrow.NewMetadata([]string{Extension, ExtensionData}, []string{JSONType, ""})
			}
		}
		column.Metadata = withMeaning(column.Metadata, opts.Meanings[f.Name])
		columns = append(columns, column)
	}
	if w.packing.Size > 0 {
		columns = append(columns, rowsField(w.packing.Size))
	}
	metadata, err := describe(opts)
	metadata = withPaths(withIndex(metadata, opts.Index), opts.Paths)
	w.schema = arrow.NewSchema(columns, &metadata)
	return err
}

// Null says what is null in a column.
type Null struct {
	Rows   []bool // nil if no row is
	Values []bool // in lists; nil if none is
}

// Write writes a record batch. null may have no entry for a column. Write doesn't keep the
// columns' memory.
func (w *Writer) Write(columns []batch.Column, null []Null) error {
	if w.packing.Size > 0 {
		columns = append(slices.Clip(columns), w.packRows(columns))
	}
	arrays := make([]arrow.Array, len(columns))
	for i, c := range columns {
		data, err := w.data(i, c)
		if err != nil {
			return err
		}
		defer data.Release()
		if i < len(null) && slices.Contains(null[i].Values, true) {
			data = withNullValues(data, null[i].Values)
			defer data.Release()
		}
		if i < len(null) && slices.Contains(null[i].Rows, true) {
			data = withNulls(data, null[i].Rows)
			defer data.Release()
		}
		arrays[i] = array.MakeFromData(data)
		defer arrays[i].Release()
	}
	record := array.NewRecord(w.schema, arrays, int64(columns[0].Rows))
	defer record.Release()
	if err := w.arrow.Write(record); err != nil {
		return fmt.Errorf("shards: %s: %w", w.name, err)
	}
	return nil
}

// data returns the array of column i, without its nulls unless it is typed.
func (w *Writer) data(i int, c batch.Column) (arrow.ArrayData, error) {
	if w.typed != nil {
		if data, err := w.typed.Data(i, c); data != nil || err != nil {
			return data, err
		}
	}
	return arrowData(w.schema.Field(i).Type, c.Rows, c), nil
}

// Flush passes all record batches on to the system, and returns the size and the CRC-32C of the file so far.
func (w *Writer) Flush() (size int64, crc uint32, err error) {
	if err := w.buf.Flush(); err != nil {
		return 0, 0, fmt.Errorf("shards: %w", err)
	}
	return w.size, w.crc, nil
}

// Close writes the footer, and syncs the file to disk unless it is volatile. It returns the file's size
// in bytes and its CRC-32C.
func (w *Writer) Close() (size int64, crc uint32, err error) {
	err = errors.Join(w.arrow.Close(), w.buf.Flush(), w.sync())
	if err = errors.Join(err, w.f.Close()); err != nil {
		err = fmt.Errorf("shards: %w", err)
	}
	buffers.Put(w.buf)
	return w.size, w.crc, err
}

// Abort closes the file and leaves it incomplete.
func (w *Writer) Abort() { w.f.Close() }

// output is the io.WriteSeeker that Arrow needs. Arrow only asks for the current
// offset.
type output struct{ *Writer }

func (o output) Write(p []byte) (int, error) {
	n, err := o.to.Write(p)
	o.size += int64(n)
	if o.f != nil {
		o.crc = crc32.Update(o.crc, CRC32C, p[:n])
	}
	return n, err
}

func (o output) Seek(offset int64, whence int) (int64, error) {
	if offset != 0 || whence != io.SeekCurrent {
		return 0, errors.ErrUnsupported
	}
	return o.size, nil
}

// arrowType returns the Arrow type of a column. Ragged columns of uint8 are
// binary, as other readers expect.
func arrowType(f batch.Field) arrow.DataType {
	if f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1 {
		return arrow.BinaryTypes.Binary
	}
	return nested(f, Numbers[f.Type])
}

// nested returns the Arrow type of a column whose values have the given type.
func nested(f batch.Field, typ arrow.DataType) arrow.DataType {
	if f.Ragged() {
		return arrow.ListOf(nested(f.Item(), typ))
	}
	for _, d := range slices.Backward(f.Shape) {
		typ = arrow.FixedSizeListOf(int32(d), typ)
	}
	return typ
}

// ImageType is how Python's datasets stores images. Columns of batches have no path, so it is null for them.
var ImageType = arrow.StructOf(
	arrow.Field{Name: "bytes", Type: arrow.BinaryTypes.Binary, Nullable: true},
	arrow.Field{Name: "path", Type: arrow.BinaryTypes.String, Nullable: true},
)

// Numbers has Arrow's type for each type of numbers.
var Numbers = map[batch.Type]arrow.DataType{
	batch.Int8: arrow.PrimitiveTypes.Int8, batch.Int16: arrow.PrimitiveTypes.Int16,
	batch.Int32: arrow.PrimitiveTypes.Int32, batch.Int64: arrow.PrimitiveTypes.Int64,
	batch.Uint8: arrow.PrimitiveTypes.Uint8, batch.Uint16: arrow.PrimitiveTypes.Uint16,
	batch.Uint32: arrow.PrimitiveTypes.Uint32, batch.Uint64: arrow.PrimitiveTypes.Uint64,
	batch.Float16: arrow.FixedWidthTypes.Float16,
	batch.Float32: arrow.PrimitiveTypes.Float32, batch.Float64: arrow.PrimitiveTypes.Float64,
}

// arrowData returns n values of a type that share the column's memory.
func arrowData(typ arrow.DataType, n int, c batch.Column) arrow.ArrayData {
	buffers := []*memory.Buffer{nil}
	if c.Offsets != nil {
		buffers = append(buffers, memory.NewBufferBytes(arrow.Int32Traits.CastToBytes(c.Offsets)))
	}
	switch typ := typ.(type) {
	case *arrow.ListType:
		items := int(c.Offsets[n])
		c.Offsets = nil
		child := arrowData(typ.Elem(), items, c)
		defer child.Release()
		return array.NewData(typ, n, buffers, []arrow.ArrayData{child}, 0, 0)
	case *arrow.FixedSizeListType:
		child := arrowData(typ.Elem(), n*int(typ.Len()), c)
		defer child.Release()
		return array.NewData(typ, n, buffers, []arrow.ArrayData{child}, 0, 0)
	case *arrow.StructType:
		if typ.NumFields() == 0 { // a packed column
			return array.NewData(typ, n, buffers, nil, 0, 0)
		}
		file := arrowData(arrow.BinaryTypes.Binary, n, c)
		defer file.Release()
		path := array.NewData(arrow.BinaryTypes.String, n, []*memory.Buffer{
			memory.NewBufferBytes(make([]byte, (n+7)/8)), memory.NewBufferBytes(make([]byte, 4*(n+1))), nil,
		}, nil, n, 0)
		defer path.Release()
		return array.NewData(typ, n, []*memory.Buffer{nil}, []arrow.ArrayData{file, path}, 0, 0) // an image
	case *arrow.BooleanType:
		c.Data = bitsOf(n, func(i int) bool { return c.Data[i] != 0 })
	}
	return array.NewData(typ, n, append(buffers, memory.NewBufferBytes(c.Data)), nil, 0, 0)
}

// withNulls returns the data with some rows that are null.
func withNulls(data arrow.ArrayData, null []bool) arrow.ArrayData {
	valid, nulls := bitsOf(len(null), func(i int) bool { return !null[i] }), 0
	for _, n := range null {
		if n {
			nulls++
		}
	}
	buffers := slices.Clone(data.Buffers())
	buffers[0] = memory.NewBufferBytes(valid)
	return array.NewData(data.DataType(), data.Len(), buffers, data.Children(), nulls, 0)
}

// withNullValues returns lists with some values that are null.
func withNullValues(data arrow.ArrayData, null []bool) arrow.ArrayData {
	if len(data.Children()) == 0 {
		return withNulls(data, null)
	}
	values := withNullValues(data.Children()[0], null)
	defer values.Release()
	return array.NewData(data.DataType(), data.Len(), data.Buffers(), []arrow.ArrayData{values}, data.NullN(), 0)
}

// bitsOf returns n bits, the lowest of a byte first.
func bitsOf(n int, bit func(i int) bool) []byte {
	bits := make([]byte, (n+7)/8)
	for i := range n {
		if bit(i) {
			bits[i/8] |= 1 << (i % 8)
		}
	}
	return bits
}
