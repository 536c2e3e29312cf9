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
	var message bytes.Buffer
	if err := ipcfile.Guard(func() error { return ipc.NewWriter(&message, ipc.WithSchema(records[0].Schema())).Close() }); err != nil {
		return format.Part{}, err
	}
	hints, err := ipcfile.ReadSchema(message.Bytes(), nil)
	if err != nil {
		return format.Part{}, err
	}
	n := File{File: &format.File{File: source.File{Name: name}}, Names: []string{name}, Bytes: []int64{0}}
	n.Rows = []int{1} // Parts leaves out a part without rows, and nothing else needs their number
	n.Cost = func(int, ipcfile.Choice) (_, _ int64) { return 0, 0 }
	n.Read = func(_ context.Context, _ int, _ ipcfile.Choice, use func([]arrow.Array, int) error) error {
		row := 0
		for _, record := range records {
			var columns []arrow.Array
			for _, c := range record.Columns() {
				columns = append(columns, arrays.MakeFromData(borrow(c.Data())))
			}
			if err := useBlocks(columns, int(record.NumRows()), row, use); err != nil {
				return err
			}
			row += int(record.NumRows())
		}
		return nil
	}
	parts, err := n.Parts(ctx, records[0].Schema(), hints)
	if err != nil {
		return format.Part{}, err
	}
	return parts[0], nil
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
