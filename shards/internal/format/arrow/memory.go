package arrow

import (
	"bytes"
	"context"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// PartOf returns the part for some records of one schema. It is valid as long as they are.
func PartOf(ctx context.Context, name string, records []arrow.Record) (format.Part, error) {
	hints, err := hintsOf(records[0].Schema())
	if err != nil {
		return format.Part{}, err
	}
	return fileInMemory(name, records).onlyPart(ctx, records[0].Schema(), hints)
}

// hintsOf returns what the metadata of a schema says about its columns.
func hintsOf(schema *arrow.Schema) (*ipcfile.File, error) {
	var message bytes.Buffer
	if err := ipcfile.Guard(func() error { return ipc.NewWriter(&message, ipc.WithSchema(schema)).Close() }); err != nil {
		return nil, err
	}
	return ipcfile.ReadSchema(message.Bytes(), nil)
}

// minColumnBytes is the least size of a block in memory, for each column. In smaller blocks, the descriptions
// of the columns would take a large share of the memory.
const minColumnBytes = 64 << 10

// fileInMemory returns a file with one part, which has the rows of some records.
func fileInMemory(name string, records []arrow.Record) *File {
	n := &File{File: &format.File{File: source.File{Name: name}}, Names: []string{name}, Bytes: []int64{0}}
	n.Rows = []int{1} // Parts leaves out a part without rows, and nothing else needs their number
	n.Cost = func(int, ipcfile.Choice) (_, _ int64) { return 0, 0 }
	n.Read = func(_ context.Context, _ int, _ ipcfile.Choice, use func([]arrow.Array, int) error) error {
		row := 0
		for _, record := range records {
			columns, rows, size := borrowColumns(record), int(record.NumRows()), 0
			for _, c := range columns {
				size += sizeOfSlice(c.Data())
			}
			blockBytes := min(max(format.BlockBytes, minColumnBytes*len(columns)), format.MaxBlockBytes/64)
			if err := useBlocks(columns, rows, rowsPerBlock(rows, size, blockBytes), row, use); err != nil {
				return err
			}
			row += rows
		}
		return nil
	}
	return n
}

// onlyPart returns the part of a fileInMemory.
func (n *File) onlyPart(ctx context.Context, schema *arrow.Schema, hints *ipcfile.File) (format.Part, error) {
	parts, err := n.Parts(ctx, schema, hints)
	if err != nil {
		return format.Part{}, err
	}
	return parts[0], nil
}

// sizeOfSlice estimates the bytes in the rows of an array, which may be a small slice of its buffers.
func sizeOfSlice(d arrow.ArrayData) int {
	if t, ok := d.DataType().(arrow.FixedWidthDataType); ok {
		return d.Len() * t.BitWidth() / 8
	}
	layout := d.DataType().Layout().Buffers
	if len(layout) < 2 || len(d.Buffers()) < 2 || d.Buffers()[1] == nil {
		return sizeOf(d)
	}
	allRows := d.Buffers()[1].Len() / max(1, layout[1].ByteWidth) // that have an offset
	return int(float64(sizeOf(d)) * float64(d.Len()) / float64(max(1, allRows, d.Len())))
}

// Flattener reads single columns of the records of one schema. Several goroutines may use it.
type Flattener struct{ columns []flatColumn }

// NewFlattener does the work for a schema once.
func NewFlattener(schema *arrow.Schema) (*Flattener, error) {
	hints, err := hintsOf(schema)
	if err != nil {
		return nil, err
	}
	columns, err := fileInMemory("", nil).flatten(schema, hints)
	return &Flattener{columns}, err
}

// FixedColumns returns the index of each column whose type follows from the schema alone, by name.
func (f *Flattener) FixedColumns() map[string]int {
	indexes := map[string]int{}
	for i, c := range f.columns {
		if !c.unknown() && !c.hasLargeIntegers {
			indexes[c.Name] = i
		}
	}
	return indexes
}

// Read calls use for each of the record's columns in indexes, where k is the position in indexes. A column may share
// memory with the record. Read stops and returns false if use returns false, or if a column can't be read, has
// another type than its schema says, or needs a warning.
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
			hasMessage := c.Fault != "" || c.Note != "" || flat.shapeWarning != ""
			if ok = sameType && !hasMessage && use(k, &c); !ok {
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

// borrow returns an array in the same memory that counts no references to it, since this package releases none.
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
