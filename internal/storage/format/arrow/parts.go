package arrow

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// File converts a source of Arrow arrays, such as an IPC or Parquet file, to parts. The arrays may have nested types.
type File struct {
	*format.File
	Names []string // the name of each part
	Rows  []int    // the row count of each part
	Bytes []int64  // a lower bound on each part's size in memory
	// Read reads a part, and calls use with each block of arrays and the number of its first row. Fields that are not
	// in chosen may be null.
	Read func(ctx context.Context, part int, chosen ipcfile.FieldMask, use func(arrays []arrow.Array, row int) error) error
	// Cost returns the size of a part's chosen fields in the file (input), and a lower bound on their size in memory
	// (values).
	Cost           func(part int, chosen ipcfile.FieldMask) (input, values int64)
	columns        []flatColumn
	Set            *format.Set   // tells which columns become codes; may be nil
	Wanted         format.Wanted // the columns to read
	Whole          ipcfile.Whole // the columns that are not flattened
	ImageNames     bool          // whether images keep their file names
	OriginalSchema *arrow.Schema // for Parquet, the writer's Arrow schema; may be nil

	HasInt96    bool           // whether the file contains Parquet INT96 timestamps
	unsupported map[int]string // the names of unsupported types, by top-level field index
}

// Parts returns the non-empty parts of the file. hints provides the parsed metadata of schema.
func (n *File) Parts(ctx context.Context, notes note.Sink, schema *arrow.Schema, hints *ipcfile.File) (parts []format.Part, err error) {
	if schema.NumFields() == 0 && !slices.ContainsFunc(n.Rows, func(rows int) bool { return rows != 0 }) {
		return nil, nil // pandas writes such a file for an empty DataFrame
	}
	n.OriginalSchema = nameColumns(n.OriginalSchema, hints)
	schema = n.reshapeTensors(notes, nameColumns(schema, hints), hints)
	if n.columns, err = n.flatten(schema, hints); err != nil {
		return nil, n.Err(err)
	}
	if err := n.inferShapes(ctx); err != nil {
		return nil, err
	}
	var chosen ipcfile.FieldMask
	if n.Wanted != nil {
		chosen = n.selectFields(func(c flatColumn) bool { return n.Wanted.Has(c.Name) })
	}
	declared := func() ([]coltype.Type, error) { return n.declaredTypes(schema, hints) }
	flat := n.isFlat(schema, hints)
	for i, rows := range n.Rows {
		if rows == 0 {
			continue
		}
		p := format.Part{Name: n.Names[i], Rows: rows, Declared: declared, Flat: flat}
		var fixed, values int64 // two estimates of the size of the wanted columns
		for _, c := range n.columns {
			p.Columns = append(p.Columns, c.Empty())
			size := int64(rows) * int64(max(c.RowBytes(), 0))
			p.Bytes += size
			if n.Wanted.Has(c.Name) {
				fixed += size
			}
		}
		p.Bytes = max(p.Bytes, n.Bytes[i])
		p.Input, values = n.Cost(i, chosen)
		p.Skipped = max(0, p.Bytes-max(fixed, values))
		p.Read = func(ctx context.Context, _ note.Sink, write func([]format.Column) error) error {
			buffers := bufferPool.Get().(*[]columnBuffers)
			*buffers = format.ReuseOrMake(*buffers, len(n.columns))
			defer func() {
				for i := range *buffers {
					(*buffers)[i].dictionary = sharedDictionary{}
				}
				bufferPool.Put(buffers)
			}()
			return n.Read(ctx, i, chosen, func(arrays []arrow.Array, row int) error {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				columns, err := readColumns(n.columns, arrays, n.Wanted, *buffers)
				if err != nil {
					return n.ErrInRow(err, row)
				}
				return write(columns)
			})
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// bufferPool recycles the buffers passed to readColumns.
var bufferPool = sync.Pool{New: func() any { return new([]columnBuffers) }}

// selectFields returns the Arrow fields needed to read the columns that satisfy keep. It returns nil, which selects
// every field, if all columns satisfy it.
func (n *File) selectFields(keep func(flatColumn) bool) ipcfile.FieldMask {
	chosen, all := ipcfile.FieldMask{}, true
	for _, c := range n.columns {
		switch {
		case !keep(c):
			all = false
		case c.key != nil:
			for _, m := range c.key.members {
				chosen.Add([]int{m.index})
			}
		default:
			chosen.Add(c.path)
		}
	}
	if all {
		return nil
	}
	return chosen
}

// inferShapes determines the inner list lengths that the schema does not specify, by reading until it has seen a
// non-empty list for each. Columns whose inner lists are all empty become JSON columns.
func (n *File) inferShapes(ctx context.Context) error {
	errDone := errors.New("known")
	for i := 0; i < len(n.Rows) && slices.ContainsFunc(n.columns, flatColumn.hasUnknownShape); i++ {
		err := n.Read(ctx, i, n.selectFields(flatColumn.hasUnknownShape), func(arrays []arrow.Array, row int) error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := inferShapesFromBlock(n.columns, arrays); err != nil {
				return n.ErrInRow(err, row)
			}
			if slices.ContainsFunc(n.columns, flatColumn.hasUnknownShape) {
				return nil
			}
			return errDone
		})
		if err != nil && err != errDone {
			return err
		}
	}
	for i := range n.columns {
		if n.columns[i].hasUnknownShape() { // all inner lists are empty
			n.columns[i].setJSON()
		}
	}
	return nil
}
