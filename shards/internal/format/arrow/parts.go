package arrow

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"

	"github.com/shardfeed/shardfeed/internal/value/coltype"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// File is a file of Arrow arrays, whose types can be nested.
type File struct {
	*format.File
	Names []string // of its parts
	Rows  []int
	Bytes []int64 // at least
	// Read calls use with some rows of a part at a time, of which row is the first. Fields that
	// aren't chosen may be null.
	Read func(ctx context.Context, part int, chosen ipcfile.Choice, use func(arrays []arrow.Array, row int) error) error
	// Cost returns how many bytes some fields of a part have in the file, and at least in memory.
	Cost       func(part int, chosen ipcfile.Choice) (input, values int64)
	columns    []flatColumn
	Wanted     format.Wanted
	Whole      ipcfile.Whole
	ImageNames bool          // see format.Options
	Written    *arrow.Schema // before the file was written as Parquet, or nil

	Int96       bool           // whether it has times of Parquet's type INT96
	unsupported map[int]string // the types that can't be read, by top-level field
}

// Parts returns the parts of the file. hints says more about its schema.
func (n *File) Parts(ctx context.Context, schema *arrow.Schema, hints *ipcfile.File) (parts []format.Part, err error) {
	if n.columns, err = n.flatten(schema, hints); err != nil {
		return nil, n.Err(err)
	}
	if err := n.measure(ctx); err != nil {
		return nil, err
	}
	var chosen ipcfile.Choice
	if n.Wanted != nil {
		chosen = n.choose(func(c flatColumn) bool { return n.Wanted.Has(c.Name) })
	}
	declared := func() ([]coltype.Type, error) { return n.declared(schema, hints) }
	flat := n.isFlat(schema, hints)
	for i, rows := range n.Rows {
		if rows == 0 {
			continue
		}
		p := format.Part{Name: n.Names[i], Rows: rows, Declared: declared, Flat: flat}
		var fixed, values int64 // bytes of the wanted columns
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
		p.Read = func(ctx context.Context, write func([]format.Column) error) error {
			texts := textsPool.Get().(*[]bytes.Buffer)
			defer textsPool.Put(texts)
			*texts = format.Sized(*texts, len(n.columns))
			return n.Read(ctx, i, chosen, func(arrays []arrow.Array, row int) error {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				columns, err := columnsOf(n.columns, arrays, n.Wanted, *texts)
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

// textsPool has buffers for columnsOf.
var textsPool = sync.Pool{New: func() any { return new([]bytes.Buffer) }}

// choose returns the fields of the columns that pass a test, or nil if all do.
func (n *File) choose(test func(flatColumn) bool) ipcfile.Choice {
	chosen, all := ipcfile.Choice{}, true
	for _, c := range n.columns {
		switch {
		case !test(c):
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

// measure finds the lengths of lists in lists, which only their values say. It looks at
// the first rows that have some.
func (n *File) measure(ctx context.Context) error {
	known := errors.New("known")
	for i := 0; i < len(n.Rows) && slices.ContainsFunc(n.columns, flatColumn.unknown); i++ {
		err := n.Read(ctx, i, n.choose(flatColumn.unknown), func(arrays []arrow.Array, row int) error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := measure(n.columns, arrays); err != nil {
				return n.ErrInRow(err, row)
			}
			if slices.ContainsFunc(n.columns, flatColumn.unknown) {
				return nil
			}
			return known
		})
		if err != nil && err != known {
			return err
		}
	}
	for i := range n.columns {
		if n.columns[i].unknown() { // all inner lists are empty
			n.columns[i].setJSON()
		}
	}
	return nil
}
