package arrow

import (
	"bytes"
	"context"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// PartFromRecords returns a part that reads from records, which must share one schema. The part is valid until the
// records are released.
func PartFromRecords(ctx context.Context, notes note.Sink, name string, records []arrow.Record) (format.Part, error) {
	hints, err := parseHints(records[0].Schema())
	if err != nil {
		return format.Part{}, err
	}
	return newMemoryFile(name, records).onlyPart(ctx, notes, records[0].Schema(), hints)
}

// parseHints parses the metadata of schema, which holds additional column information such as class names.
func parseHints(schema *arrow.Schema) (*ipcfile.File, error) {
	var message bytes.Buffer
	if err := ipcfile.Guard(func() error { return ipc.NewWriter(&message, ipc.WithSchema(schema)).Close() }); err != nil {
		return nil, err
	}
	return ipcfile.ReadSchema(message.Bytes(), nil)
}

// minColumnBytes is the minimum block size per column for in-memory data. In smaller blocks, the column descriptors
// would take a large share of the memory.
const minColumnBytes = 64 << 10

// newMemoryFile returns a File with a single part that contains the rows of records.
func newMemoryFile(name string, records []arrow.Record) *File {
	n := &File{File: &format.File{File: source.File{Name: name}}, Names: []string{name}, Bytes: []int64{0}}
	n.Rows = []int{1} // any nonzero count works: it only keeps Parts from omitting the part
	n.Cost = func(int, ipcfile.FieldMask) (_, _ int64) { return 0, 0 }
	n.Read = func(_ context.Context, _ int, _ ipcfile.FieldMask, use func([]arrow.Array, int) error) error {
		row := 0
		for _, record := range records {
			columns, rows, size := borrowColumns(record), int(record.NumRows()), 0
			for _, c := range columns {
				size += sizeOfSlice(c.Data())
			}
			blockBytes := min(max(format.BlockBytes, minColumnBytes*len(columns)), format.MaxBlockBytes/64)
			if err := forEachBlock(columns, rows, rowsPerBlock(rows, size, blockBytes), row, use); err != nil {
				return err
			}
			row += rows
		}
		return nil
	}
	return n
}

// onlyPart returns the single part of a File created by newMemoryFile.
func (n *File) onlyPart(ctx context.Context, notes note.Sink, schema *arrow.Schema, hints *ipcfile.File) (format.Part, error) {
	parts, err := n.Parts(ctx, notes, schema, hints)
	if err != nil {
		return format.Part{}, err
	}
	return parts[0], nil
}

// sizeOfSlice estimates the size in bytes of d's rows. Unlike sizeOf, it allows for d being a small slice of larger
// buffers.
func sizeOfSlice(d arrow.ArrayData) int {
	if t, ok := d.DataType().(arrow.FixedWidthDataType); ok {
		return d.Len() * t.BitWidth() / 8
	}
	layout := d.DataType().Layout().Buffers
	if len(layout) < 2 || len(d.Buffers()) < 2 || d.Buffers()[1] == nil {
		return sizeOf(d)
	}
	allRows := d.Buffers()[1].Len() / max(1, layout[1].ByteWidth) // the number of entries in the offsets buffer
	return int(float64(sizeOf(d)) * float64(d.Len()) / float64(max(1, allRows, d.Len())))
}

// Flattener extracts individual columns from record batches that share a schema. It is safe for concurrent use.
type Flattener struct {
	columns []flatColumn
	hints   *ipcfile.File
}

// NewFlattener returns a Flattener for record batches with the given schema.
func NewFlattener(schema *arrow.Schema) (*Flattener, error) {
	hints, err := parseHints(schema)
	if err != nil {
		return nil, err
	}
	columns, err := newMemoryFile("", nil).flatten(schema, hints)
	return &Flattener{columns, hints}, err
}

// FixedColumns returns a map from column name to index, for the columns whose type is determined by the schema alone.
// It omits tensors that must be reshaped.
func (f *Flattener) FixedColumns() map[string]int {
	indexes := map[string]int{}
	for i, c := range f.columns {
		isFixed := !c.hasUnknownShape() && !c.hasLargeIntegers
		if isFixed && !f.hints.HasTensors(c.Name) {
			indexes[c.Name] = i
		}
	}
	return indexes
}

// Read extracts column indexes[k] from record for each k, and passes it to use. The column may share memory with the
// record. Read stops and returns false if use returns false, or if a column is unreadable, differs from its type in
// the schema, or needs a warning.
func (f *Flattener) Read(record arrow.Record, indexes []int, use func(k int, c *format.Column) bool) (ok bool) {
	err := ipcfile.Guard(func() (err error) {
		columns := borrowColumns(record)
		var c format.Column
		for k, i := range indexes {
			flat := &f.columns[i]
			if c, err = flat.read(columns, new(bytes.Buffer)); err != nil {
				return err
			}
			sameType := c.Field.Equal(flat.Field) && c.Kind == flat.Kind && c.Unit == flat.Unit
			hasMessage := c.Fault != "" || c.Note != ""
			ok = sameType && !hasMessage && use(k, &c)
			if !ok {
				break
			}
		}
		return nil
	})
	return ok && err == nil
}

func borrowColumns(record arrow.Record) []arrow.Array {
	columns := make([]arrow.Array, record.NumCols())
	for i, c := range record.Columns() {
		columns[i] = arrays.MakeFromData(borrow(c.Data()))
	}
	return columns
}

// borrow returns a view of d that shares its memory without incrementing its reference counts. This is necessary
// because this package never releases arrays.
func borrow(d arrow.ArrayData) *arrays.Data {
	buffers := make([]*memory.Buffer, len(d.Buffers()))
	for i, b := range d.Buffers() {
		if b != nil {
			buffers[i] = memory.NewBufferBytes(b.Bytes())
		}
	}
	if values, _ := d.Dictionary().(*arrays.Data); values != nil {
		return arrays.NewDataWithDictionary(d.DataType(), d.Len(), buffers, d.NullN(), d.Offset(), borrow(values))
	}
	var children []arrow.ArrayData
	for _, child := range d.Children() {
		children = append(children, borrow(child))
	}
	return arrays.NewData(d.DataType(), d.Len(), buffers, children, d.NullN(), d.Offset())
}
