// Package arrow reads Arrow files and streams, and Feather. Those without compression, and with
// types that a table has, are memory-mapped by package mapped instead.
//
// [File] turns Arrow arrays into columns. Package parquet also uses that type.
//
// Sometimes only the values tell which type holds a column. Data of up to 256 MiB is then read once more to
// find out:
//
//   - int64 beside uint64 or floats, decimals without a fraction and Int128 get the first of float64, int64
//     and uint64 that is exact. In larger data they are float64.
//   - Times beyond the range of their unit, such as the year 9999 in Spark's INT96, get a coarser unit,
//     with a warning. In larger data they are an error.
//   - Inner lists whose length changes late become JSON. In larger data they are an error.
//   - Inner lists become JSON if one is null. In larger data, a late one is a list of nulls, with a warning.
//
// The types decimal32 and decimal64, and Polars' UInt128, are unsupported in Arrow files.
package arrow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Version is Format.Version.
const Version = 0

// ChecksVersion is the format.Format.ChecksVersion of all formats that read their columns with this package.
const ChecksVersion = 2

// Format is Arrow's IPC format. Each file is a part.
var Format = &format.Format{
	Name:          "arrow",
	Version:       Version,
	ChecksVersion: ChecksVersion,
	Suffixes:      []string{".arrow", ".feather", ".ipc"},
	Sniff: func(head []byte) bool {
		return bytes.HasPrefix(head, []byte("ARROW1")) || bytes.HasPrefix(head, []byte("\xff\xff\xff\xff"))
	},
	Open:      openAll,
	Footers:   true,
	RichTypes: true,
	Native:    true,
}

func openAll(ctx context.Context, set *format.Set) ([]format.Part, error) {
	return format.EachFile(open)(ctx, set)
}

func open(ctx context.Context, in *format.File, set *format.Set) ([]format.Part, error) {
	r, size, err := in.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	first, begin, end, err := findMessages(r, size)
	if err != nil {
		return nil, in.Err(format.Truncated(err))
	}
	stream := io.NewSectionReader(r, begin, end-begin)
	m, err := scanMessages(first, stream, begin > 0, set.Wanted != nil)
	if err != nil {
		return nil, in.Err(format.Truncated(err))
	}
	hints, err := ipcfile.ReadSchema(m.schema, nil) // Arrow's reader doesn't check schemas
	if err != nil {
		return nil, in.Err(err)
	}
	n := File{File: in, Wanted: set.Wanted, Whole: set.Mode.Whole, ImageNames: set.ImageNames, Names: []string{in.Name}, Rows: []int{m.rows}, Bytes: []int64{size}}
	if m.schema, n.unsupported, err = ipcfile.WithOldTypes(m.schema); err != nil {
		return nil, in.Err(err)
	}
	schema, err := Schema(m.schema)
	if err == nil {
		err = m.checkViews(schema)
	}
	if err != nil {
		return nil, in.Err(err)
	}
	n.Cost = func(_ int, chosen ipcfile.Choice) (input, values int64) {
		if some, err := m.only(chosen); chosen != nil && err == nil {
			return some.size(), some.size()
		}
		return in.Size, size
	}
	n.Read = func(ctx context.Context, _ int, chosen ipcfile.Choice, use func([]arrow.Array, int) error) error {
		if slices.ContainsFunc(n.columns, flatColumn.unknown) {
			chosen = nil // the first rows tell some types, which must not depend on the choice
		}
		some, err := m.only(chosen)
		if err != nil {
			return in.Err(err)
		}
		r, _, err := in.Open(ctx)
		if err != nil {
			return err
		}
		defer r.Close()
		stream := some.stream(r, begin)
		defer stream.Close()
		return n.readRecords(stream, use)
	}
	return n.Parts(ctx, schema, hints)
}

// readRecords reads all rows, about 1 MiB at a time.
func (n *File) readRecords(in io.Reader, use func([]arrow.Array, int) error) error {
	reader, row := (*ipc.Reader)(nil), 0
	for {
		var record arrow.Record
		err := ipcfile.Guard(func() (err error) {
			if reader == nil {
				if reader, err = ipc.NewReader(in, ipc.WithAllocator(&limitedAllocator{})); err != nil {
					return err
				}
			}
			if reader.Next() {
				record = reader.Record()
			}
			return reader.Err()
		})
		if err != nil && !errors.Is(err, io.EOF) {
			return n.ErrInRow(err, row)
		}
		if record == nil {
			break
		}
		rows := int(record.NumRows())
		size := 0
		for _, c := range record.Columns() {
			size += sizeOf(c.Data())
		}
		if err := useBlocks(record.Columns(), rows, rowsPerBlock(rows, size, format.BlockBytes), row, use); err != nil {
			return err
		}
		row += rows
	}
	if row != n.Rows[0] {
		return n.Err(fmt.Errorf("the file has %d rows, expected %d; copy or write it again", row, n.Rows[0]))
	}
	return nil
}

// rowsPerBlock returns how many rows of a record with size bytes have about blockBytes.
func rowsPerBlock(rows, size, blockBytes int) int {
	return max(1, int(float64(rows)*float64(blockBytes)/float64(max(size, rows)+1)))
}

// useBlocks calls use with step rows at a time of the columns of a record, which begins at a row.
func useBlocks(record []arrow.Array, rows, step, row int, use func([]arrow.Array, int) error) error {
	for first := 0; first < rows; first += step {
		columns := make([]arrow.Array, len(record))
		for i, c := range record {
			columns[i] = arrays.NewSlice(c, int64(first), int64(min(first+step, rows)))
		}
		if err := use(columns, row+first); err != nil {
			return err
		}
	}
	return nil
}

// sizeOf returns the number of bytes in an array.
func sizeOf(d arrow.ArrayData) (size int) {
	for _, b := range d.Buffers() {
		if b != nil {
			size += b.Len()
		}
	}
	for _, child := range d.Children() {
		size += sizeOf(child)
	}
	return size
}
