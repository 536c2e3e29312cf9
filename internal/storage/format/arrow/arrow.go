// Package arrow reads Arrow IPC files and streams, including Feather files. Uncompressed files whose types a table
// supports directly are memory-mapped by package mapped instead.
//
// [File] converts Arrow arrays to columns. Package parquet uses it too. The code uses these terms:
//
//   - Flattening turns each field of a struct into a separate column.
//   - A "whole" column is not flattened. Its nested values are encoded in the format of package value.
//   - Hints are the column information in a schema's metadata, such as Hugging Face features.
//   - A row key is a top-level key of the rows that were written to a shard file. Its value may be spread over
//     several Arrow fields, each annotated with a value.Meaning.
//
// Sometimes a column's type depends on its values. Datasets of up to 256 MiB are then scanned once more to determine
// it:
//
//   - Columns that mix int64 with uint64 or floats, decimals with scale 0, and Int128 become the first of float64,
//     int64 and uint64 that is exact. In larger datasets, they become float64.
//   - Times that overflow their unit, such as the year 9999 in Spark's INT96, get a coarser unit, with a warning. In
//     larger datasets, they cause an error.
//   - Inner lists whose length changes in later rows become JSON. In larger datasets, they cause an error.
//   - Inner lists become JSON if any of them is null. In larger datasets, a null list in later rows is read as a list
//     of nulls, with a warning.
//
// The types decimal32 and decimal64, and Polars' UInt128, are unsupported in Arrow files.
package arrow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Version is the version of this reader's output. See format.Format.Version.
const Version = 0

// ChecksVersion is the format.Format.ChecksVersion of all formats that read their columns with this package.
const ChecksVersion = 3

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

func openAll(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	return format.EachFile(format.FooterParser(parse).Open)(ctx, notes, set)
}

// parse is the format.FooterParser for Arrow files.
func parse(ctx context.Context, notes note.Sink, in *format.File, set *format.Set) (parts []format.Part, size int, err error) {
	const bytesPerColumn = 2 << 10
	if parts, err = open(ctx, notes, in, set); len(parts) > 0 {
		size = bytesPerColumn * len(parts[0].Columns)
	}
	if in.Size > 16*int64(size) { // opening a large file again would visit all of its record batches
		size = 0
	}
	return parts, size, err
}

func open(ctx context.Context, notes note.Sink, in *format.File, set *format.Set) ([]format.Part, error) {
	r, size, err := in.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	first, begin, end, err := findMessages(r, size)
	if err != nil {
		return nil, in.Err(format.ExplainEOF(err))
	}
	stream := io.NewSectionReader(r, begin, end-begin)
	m, err := scanMessages(first, stream, begin > 0, set.Wanted != nil)
	if err != nil {
		return nil, in.Err(format.ExplainEOF(err))
	}
	hints, err := ipcfile.ReadSchema(m.schema, nil) // Arrow's reader doesn't check schemas
	if err == nil {
		err = hints.LoadClasses(ctx, in.File)
	}
	if err != nil {
		return nil, in.Err(err)
	}
	n := File{
		File:       in,
		Set:        set,
		Wanted:     set.Wanted,
		Whole:      set.Mode.Whole,
		ImageNames: set.ImageNames,
		Names:      []string{in.Name},
		Rows:       []int{m.rows},
		Bytes:      []int64{size},
	}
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
	n.Cost = func(_ int, chosen ipcfile.FieldMask) (input, values int64) {
		if projected, err := m.project(chosen); chosen != nil && err == nil {
			return projected.size(), projected.size()
		}
		return in.Size, size
	}
	n.Read = func(ctx context.Context, _ int, chosen ipcfile.FieldMask, use func([]arrow.Array, int) error) error {
		if slices.ContainsFunc(n.columns, flatColumn.hasUnknownShape) {
			chosen = nil // types are inferred from the first block, which must not depend on the column selection
		}
		projected, err := m.project(chosen)
		if err != nil {
			return in.Err(err)
		}
		r, _, err := in.Open(ctx)
		if err != nil {
			return err
		}
		defer r.Close()
		stream := projected.stream(r, begin)
		defer stream.Close()
		return n.readRecords(stream, use)
	}
	return n.Parts(ctx, notes, schema, hints)
}

// readRecords reads all record batches of an IPC stream. It calls use for each block of about 1 MiB, with the block's
// arrays and the number of its first row.
func (n *File) readRecords(in io.Reader, use func([]arrow.Array, int) error) error {
	reader, alloc, row := (*ipc.Reader)(nil), new(limitedAllocator), 0
	for {
		var record arrow.Record
		err := ipcfile.Guard(func() (err error) {
			if reader == nil {
				if reader, err = ipc.NewReader(in, ipc.WithAllocator(alloc)); err != nil {
					return err
				}
			}
			if reader.Next() {
				record = reader.Record()
			}
			return cmp.Or(alloc.err, reader.Err())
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
		if err := forEachBlock(record.Columns(), rows, rowsPerBlock(rows, size, format.BlockBytes), row, use); err != nil {
			return err
		}
		row += rows
	}
	if row != n.Rows[0] {
		return n.Err(fmt.Errorf("the file has %d rows, expected %d; copy or write it again", row, n.Rows[0]))
	}
	return nil
}

// rowsPerBlock returns how many rows fit in about blockBytes, given a record batch's row count and size in bytes. The
// result is at least 1.
func rowsPerBlock(rows, size, blockBytes int) int {
	return max(1, int(float64(rows)*float64(blockBytes)/float64(max(size, rows)+1)))
}

// forEachBlock slices the columns of a record batch into blocks of blockRows rows. It calls use with each block and
// its starting row number, counted from firstRow.
func forEachBlock(record []arrow.Array, rows, blockRows, firstRow int, use func([]arrow.Array, int) error) error {
	for first := 0; first < rows; first += blockRows {
		columns := make([]arrow.Array, len(record))
		for i, c := range record {
			columns[i] = arrays.NewSlice(c, int64(first), int64(min(first+blockRows, rows)))
		}
		if err := use(columns, firstRow+first); err != nil {
			return err
		}
	}
	return nil
}

// sizeOf returns the total size in bytes of the buffers of d and its children.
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
