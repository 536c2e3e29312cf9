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

// Writer writes an Arrow IPC file and computes its checksum.
type Writer struct {
	schema *arrow.Schema
	arrow  *ipc.FileWriter
	name   string
	dst    io.Writer
	f      *os.File // f and buf are nil when the Writer is used by Encode
	buf    *bufio.Writer
	size   int64
	crc    uint32
	sync   func() error

	typed      *Typed
	packing    Packing
	packBuffer []byte // reusable buffer for the packed rows of a record batch
}

// hugePage is the size of the write buffer. Writes of this size let Linux cache the file in huge pages, which speeds
// up random reads.
const hugePage = 2 << 20

// preallocatingFile wraps a file to preallocate disk space before each large write. On ext4, this reduces the write
// time by a third.
type preallocatingFile struct {
	*os.File
	size       int64
	isVolatile bool // whether the file will be closed without syncing it to disk
}

// Write implements io.Writer.
func (f *preallocatingFile) Write(p []byte) (int, error) {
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

// writeBufferPool recycles write buffers, whose allocation would otherwise dominate the time to write a small file.
var writeBufferPool = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, hugePage) }}

// CRC32C is the CRC table for file checksums. CRC-32C is hardware-accelerated, and object stores use it too.
var CRC32C = crc32.MakeTable(crc32.Castagnoli)

// Options configures how a file is written. The maps are keyed by column name.
type Options struct {
	Kinds   map[string]Kind // needed for columns other than numbers and raw bytes
	Classes map[string][]string
	Index   []string // see File.Index
	Paths   Paths
	// Meanings holds the serialized value.Meaning of each column.
	Meanings map[string]string
	// Volatile indicates that the file can be regenerated, so Close does not sync it to disk.
	Volatile bool
	// Pack interleaves small columns row by row.
	Pack bool
	// ByteLists stores ragged uint8 columns of kind Number as lists, which preserves their kind. By default they are
	// stored as binary.
	ByteLists bool
	// Refs lists the columns that store references instead of bytes. See File.SetOriginal.
	Refs []string
	// Typed, if not nil, is used instead of Kinds, Classes and Meanings.
	Typed *Typed
}

// Typed specifies an explicit Arrow schema, for writing types that batches cannot represent.
type Typed struct {
	Schema *arrow.Schema
	// ClassFile is the class file that Schema refers to, or nil.
	ClassFile []byte
	// Data converts rows to an Arrow array for the column with the given index. It returns nil if rows already has
	// the array's memory layout.
	Data func(column int, rows batch.Column) (arrow.ArrayData, error)
}

// Create creates an Arrow file with the given fields. The caller must call Close or Abort.
func Create(name string, fields []batch.Field, opts Options) (*Writer, error) {
	if err := checkTypes(fields); err != nil {
		return nil, err
	}
	f, err := os.Create(name)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	w := &Writer{name: name, f: f, buf: writeBufferPool.Get().(*bufio.Writer), sync: func() error { return disk.Sync(f) }}
	w.dst = w.buf
	w.buf.Reset(&preallocatingFile{File: f, isVolatile: opts.Volatile})
	if opts.Volatile {
		w.sync = func() error { return nil }
	}
	if err := w.begin(fields, opts); err != nil {
		f.Close()
		return nil, err
	}
	return w, nil
}

// checkTypes returns an error if any field has a type that Arrow does not support.
func checkTypes(fields []batch.Field) error {
	for _, f := range fields {
		if f.Type == batch.BFloat16 {
			return fmt.Errorf("shards: cannot write column %v because Arrow does not support bfloat16; use float16 or float32", f)
		}
	}
	return nil
}

// Record holds the columns of one record batch, and their null masks.
type Record struct {
	Columns []batch.Column
	Null    []Null
}

// Encode writes records as a complete Arrow file. name is only used in error messages.
func Encode(to io.Writer, name string, fields []batch.Field, opts Options, records []Record) error {
	if err := checkTypes(fields); err != nil {
		return err
	}
	w := &Writer{name: name, dst: to}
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

// estimateEncodedSize estimates how many bytes Encode writes. It overestimates unless the metadata is unusually
// large, as with a long list of class names.
func estimateEncodedSize(fields []batch.Field, records []Record) int {
	const (
		perFile   = 4096
		perField  = 512 // per nesting level; the schema is stored twice
		perRecord = 512
		perArray  = 256 // covers the node, the buffer descriptors and padding
	)
	size, arrays := perFile, 0
	for _, f := range fields {
		size += 2*len(f.Name) + perField*(1+len(f.Shape))
		arrays += 1 + len(f.Shape)
	}
	for _, r := range records {
		size += perRecord + perArray*arrays + packedAlignment*r.Columns[0].Rows
		for _, c := range r.Columns {
			size += len(c.Data) + 9*len(c.Offsets) // images also store offsets and nulls for their paths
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
	w.packing.columns = make([]*packedColumn, len(fields))
	w.typed = opts.Typed
	if w.typed != nil {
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
		case w.packing.columns[i] != nil:
			column = w.packing.columns[i].placeholderField(f.Name)
		case slices.Contains(opts.Refs, f.Name):
			column.Metadata = arrow.NewMetadata([]string{refsKey}, []string{string(kind)})
		case kind == Bool && f.Type == batch.Uint8:
			column.Type = wrapInLists(f, arrow.FixedWidthTypes.Boolean)
		case kind == Number && opts.ByteLists:
			column.Type = wrapInLists(f, NumericTypes[f.Type])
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
		columns = append(columns, packedRowsField(w.packing.Size))
	}
	metadata, _, err := huggingFaceMetadata(opts)
	metadata = withPaths(withIndex(metadata, opts.Index), opts.Paths)
	w.schema = arrow.NewSchema(columns, &metadata)
	return err
}

// Null holds the null masks of one column. A true entry marks a null.
type Null struct {
	Rows   []bool // one entry per row; nil if no row is null
	Values []bool // one entry per value inside the rows; nil if no value is null
}

// Write writes one record batch. null holds the null masks of the columns, and may be shorter than columns. Write
// does not retain the columns' memory.
func (w *Writer) Write(columns []batch.Column, null []Null) error {
	if w.packing.Size > 0 {
		columns = append(slices.Clip(columns), w.packRows(columns, null))
	}
	arrays := make([]arrow.Array, len(columns))
	for i, c := range columns {
		data, err := w.arrayData(i, c)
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

// arrayData converts c, the data for column i, to an Arrow array. The caller applies the null masks, although an
// array built by Typed.Data may already contain nulls.
func (w *Writer) arrayData(i int, c batch.Column) (arrow.ArrayData, error) {
	if w.typed != nil {
		if data, err := w.typed.Data(i, c); data != nil || err != nil {
			return data, err
		}
	}
	return arrowData(w.schema.Field(i).Type, c.Rows, c), nil
}

// Flush writes buffered data to the operating system, and returns the size and CRC-32C of the file so far.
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
	writeBufferPool.Put(w.buf)
	return w.size, w.crc, err
}

// Abort closes the file and leaves it incomplete.
func (w *Writer) Abort() { w.f.Close() }

// output adapts a Writer to the io.WriteSeeker that the Arrow library requires. The library only calls Seek to get
// the current offset.
type output struct{ *Writer }

func (o output) Write(p []byte) (int, error) {
	n, err := o.dst.Write(p)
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

// arrowType returns the Arrow type for f. Variable-length uint8 columns map to the binary type, which is what other
// Arrow readers expect.
func arrowType(f batch.Field) arrow.DataType {
	if f.Type == batch.Uint8 && f.Ragged() && len(f.Shape) == 1 {
		return arrow.BinaryTypes.Binary
	}
	return wrapInLists(f, NumericTypes[f.Type])
}

// wrapInLists wraps the element type typ in one Arrow list type for each dimension of f.
func wrapInLists(f batch.Field, typ arrow.DataType) arrow.DataType {
	if f.Ragged() {
		return arrow.ListOf(wrapInLists(f.Item(), typ))
	}
	for _, d := range slices.Backward(f.Shape) {
		typ = arrow.FixedSizeListOf(int32(d), typ)
	}
	return typ
}

// ImageType is the Arrow type that Hugging Face datasets uses for images. Batches do not carry image paths, so the
// path is null when a batch column is written.
var ImageType = arrow.StructOf(
	arrow.Field{Name: "bytes", Type: arrow.BinaryTypes.Binary, Nullable: true},
	arrow.Field{Name: "path", Type: arrow.BinaryTypes.String, Nullable: true},
)

// NumericTypes maps numeric batch types to their Arrow equivalents.
var NumericTypes = map[batch.Type]arrow.DataType{
	batch.Int8: arrow.PrimitiveTypes.Int8, batch.Int16: arrow.PrimitiveTypes.Int16,
	batch.Int32: arrow.PrimitiveTypes.Int32, batch.Int64: arrow.PrimitiveTypes.Int64,
	batch.Uint8: arrow.PrimitiveTypes.Uint8, batch.Uint16: arrow.PrimitiveTypes.Uint16,
	batch.Uint32: arrow.PrimitiveTypes.Uint32, batch.Uint64: arrow.PrimitiveTypes.Uint64,
	batch.Float16: arrow.FixedWidthTypes.Float16,
	batch.Float32: arrow.PrimitiveTypes.Float32, batch.Float64: arrow.PrimitiveTypes.Float64,
}

// arrowData returns an Arrow array of type typ and length n with the data in c. Except for booleans, the array shares
// memory with c.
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
		if typ.NumFields() == 0 { // the placeholder for a packed column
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
		c.Data = makeBitmap(n, func(i int) bool { return c.Data[i] != 0 })
	}
	return array.NewData(typ, n, append(buffers, memory.NewBufferBytes(c.Data)), nil, 0, 0)
}

// withNulls returns a shallow copy of data in which element i is null if null[i] is true.
func withNulls(data arrow.ArrayData, null []bool) arrow.ArrayData {
	valid, nulls := makeBitmap(len(null), func(i int) bool { return !null[i] }), 0
	for _, n := range null {
		if n {
			nulls++
		}
	}
	buffers := slices.Clone(data.Buffers())
	buffers[0] = memory.NewBufferBytes(valid)
	return array.NewData(data.DataType(), data.Len(), buffers, data.Children(), nulls, 0)
}

// withNullValues returns a shallow copy of the list array data in which innermost value i is null if null[i] is true.
func withNullValues(data arrow.ArrayData, null []bool) arrow.ArrayData {
	if len(data.Children()) == 0 {
		return withNulls(data, null)
	}
	values := withNullValues(data.Children()[0], null)
	defer values.Release()
	return array.NewData(data.DataType(), data.Len(), data.Buffers(), []arrow.ArrayData{values}, data.NullN(), 0)
}

// makeBitmap returns a bitmap of n bits in which bit i is set if bit(i) is true. The least significant bit of each
// byte comes first.
func makeBitmap(n int, bit func(i int) bool) []byte {
	bits := make([]byte, (n+7)/8)
	for i := range n {
		if bit(i) {
			bits[i/8] |= 1 << (i % 8)
		}
	}
	return bits
}
