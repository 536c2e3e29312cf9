// Package array reads files that store numeric arrays: NumPy's .npy and .npz, MNIST's IDX, and token files. The first
// dimension of an array indexes the rows. As in NumPy, an "item" is one array element, which may consist of several
// fields.
//
// NumPy arrays may use either byte order, and C or Fortran order. Numbers and booleans keep their types. Other types
// are converted as follows:
//
//	complex64, complex128     floats, with a last dimension of 2
//	datetime64, timedelta64   int64 in the finest unit of the files; NaT is the lowest int64
//	str, bytes                text or bytes; lists if a row has several
//	structured                one column per field: x if there is only one array, otherwise points.x
//	object, longdouble        an error; pickles are never run
//
// A zero-dimensional array is skipped, with a warning.
//
// The "marker" is the token that separates documents. By default, it is the last token of its document. It is treated
// as the first token, with a warning, if the data does not end with it, and either begins with it or comes from
// llm.c.
package array

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0

// array describes an array stored in a file. Its first dimension indexes the rows.
type array struct {
	batch.Field
	kind           ipcfile.Kind // the column kind; "" means numeric
	file           string
	rows           int
	needsByteSwap  bool          // whether the byte order differs from the host's
	dataOffset     int           // the file offset of the first value
	isFortranOrder bool          // whether the values are in column-major order
	seekableFile   *format.File  // the file, if it allows reading arbitrary row ranges; otherwise nil
	firstRow       int           // the first row to read, if the array is restricted to a row range
	unit           time.Duration // the unit of datetime and timedelta values
	// fields lists the dtype's fields, one per column, if the items are not plain numbers. The embedded Field then
	// describes raw bytes, and its last dimension is the item size.
	fields            []npyField
	unsupportedReason string // why the array cannot be read as a column, or ""
	isSkipped         bool   // whether reading is skipped because no column was requested
	// open returns a reader of the values in row-major order. The reader must end after the last value.
	open func(ctx context.Context) (io.ReadCloser, error)
}

// columns returns the array's schema as a list of empty columns.
func (a array) columns() (all []format.Column) {
	if a.fields == nil {
		return []format.Column{{Column: batch.Column{Field: a.Field}, Kind: cmp.Or(a.kind, ipcfile.Number), Unit: a.unit}}
	}
	for _, f := range a.fields {
		all = append(all, f.column(joinWithDot(a.Name, f.name), a.Shape[:len(a.Shape)-1]))
	}
	return all
}

// bytesToReadPerRow returns the size of a row in bytes, or 0 if the array is skipped.
func (a array) bytesToReadPerRow() int {
	if a.isSkipped {
		return 0
	}
	return a.RowBytes()
}

// fillColumns decodes data, which contains the given number of rows, into the leading elements of columns. It returns
// the remaining columns, for the next array to fill.
func (a array) fillColumns(columns []format.Column, data []byte, rows int) []format.Column {
	if a.isSkipped {
		n, skip := max(1, len(a.fields)), format.NullColumnFactory(rows)
		for i := range n {
			columns[i] = skip(columns[i].Name)
		}
		return columns[n:]
	}
	if a.fields == nil {
		columns[0].Rows, columns[0].Data = rows, data
		if a.needsByteSwap {
			format.SwapBytes(data, a.Type.Size())
		}
		return columns[1:]
	}
	last := len(a.Shape) - 1
	for i, f := range a.fields {
		columns[i].Rows = rows
		f.fillColumn(&columns[i], data, a.Shape[last], a.Shape[:last])
	}
	return columns[len(a.fields):]
}

// newPart returns a format.Part that reads the arrays as columns of one table. All arrays must have the same number
// of rows.
func newPart(arrays []array) (format.Part, error) {
	first := arrays[0]
	p := format.Part{Name: first.file, Rows: first.rows}
	for _, a := range arrays {
		if a.rows != first.rows {
			return p, fmt.Errorf("array %s has %d rows, but array %s has %d; "+
				"arrays that are read together must have the same number of rows", first.file, first.rows, a.file, a.rows)
		}
		if a.RowBytes() == 0 || a.RowBytes() > format.MaxBlockBytes {
			return p, fmt.Errorf("%s: invalid row shape %v: the size of a row must be between 1 byte and 1 GiB", a.file, a.Shape)
		}
		p.Bytes += int64(a.rows) * int64(a.RowBytes())
		p.Skipped += int64(a.rows) * int64(a.RowBytes()-a.bytesToReadPerRow())
		p.Columns = append(p.Columns, a.columns()...)
	}
	p.Read = func(ctx context.Context, _ note.Sink, write func([]format.Column) error) (err error) {
		columns, readers := slices.Clone(p.Columns), make([]io.Reader, len(arrays))
		bytes := 0
		for i, a := range arrays {
			readers[i] = io.MultiReader()
			if a.isSkipped {
				continue
			}
			r, err := a.open(ctx)
			if err != nil {
				return err
			}
			defer r.Close()
			readers[i] = r
			bytes += a.RowBytes()
		}
		step := min(max(1, format.BlockBytes/max(1, bytes)), max(p.Rows, 1))
		memory := make([][]byte, len(arrays))
		for i, a := range arrays {
			if memory[i], err = format.ReuseOrReserve(nil, step*a.bytesToReadPerRow()); err != nil {
				return fmt.Errorf("%s: cannot read a row of %d bytes: %w", a.file, a.RowBytes(), err)
			}
		}
		for done := 0; done < p.Rows; done += step {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			n, rest := min(step, p.Rows-done), columns
			for i, a := range arrays {
				data := memory[i][:n*a.bytesToReadPerRow()]
				if read, err := io.ReadFull(readers[i], data); err != nil {
					return &format.RowError{File: a.file, Row: a.firstRow + done + read/a.RowBytes(), Err: format.ExplainEOF(err)}
				}
				rest = a.fillColumns(rest, data, n)
			}
			if err := write(columns); err != nil {
				return err
			}
		}
		for i, a := range arrays {
			if n, err := io.ReadFull(readers[i], make([]byte, 1)); n > 0 {
				return fmt.Errorf("%s: unexpected data after the end of the array (%d rows)", a.file, a.rows)
			} else if err != io.EOF { // gzip returns io.EOF only if the checksum is right
				return fmt.Errorf("%s: %w", a.file, format.ExplainEOF(err))
			}
		}
		return nil
	}
	return p, nil
}
