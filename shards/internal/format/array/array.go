// Package array reads files that store arrays of numbers: NumPy's .npy and .npz, IDX of MNIST, and
// tokens. The first dimension of an array counts the rows.
//
// NumPy's arrays may have either byte order, and Fortran order. Numbers and booleans keep their types. The
// others become:
//
//	complex64, complex128     floats, with a last dimension of 2
//	datetime64, timedelta64   int64 in the finest unit of the files; NaT is the lowest int64
//	str, bytes                text or bytes; lists if a row has several
//	structured                a column for each field: x if the array is alone, else points.x
//	object, longdouble        an error; pickles are never run
//
// An array without dimensions is left out, with a warning.
//
// A marker token is the last of its document by default. It is the first, with a warning, if the data
// doesn't end with it, and either begins with it or is from llm.c.
package array

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Version is the format.Format.Version of this package's formats.
const Version = 0

// array is an array in a file. Its first dimension counts the rows.
type array struct {
	batch.Field
	kind    ipcfile.Kind // "" for numbers
	file    string
	rows    int
	swapped bool          // whether its byte order isn't this machine's
	begin   int           // of the values in the file
	fortran bool          // whether they are stored column by column
	plain   *format.File  // that file, if any range of rows can be read from it
	first   int           // the row at which a slice begins
	unit    time.Duration // of times
	// fields are the columns if the items aren't numbers. Field then describes their bytes: its last
	// dimension is the size of an item.
	fields  []npyField
	unread  string // why the array can't be a column, or ""
	skipped bool   // whether none of its columns is wanted
	// open returns a reader of its values, row by row. Nothing may follow them.
	open func(ctx context.Context) (io.ReadCloser, error)
}

// columns returns the columns of the array, without rows.
func (a array) columns() (all []format.Column) {
	if a.fields == nil {
		return []format.Column{{Column: batch.Column{Field: a.Field}, Kind: cmp.Or(a.kind, ipcfile.Number), Unit: a.unit}}
	}
	for _, f := range a.fields {
		all = append(all, f.column(dotted(a.Name, f.name), a.Shape[:len(a.Shape)-1]))
	}
	return all
}

// readBytes returns how many bytes are read for a row.
func (a array) readBytes() int {
	if a.skipped {
		return 0
	}
	return a.RowBytes()
}

// fill sets the array's columns from the bytes of some rows. It returns the columns after them.
func (a array) fill(columns []format.Column, data []byte, rows int) []format.Column {
	if a.skipped {
		n, skip := max(1, len(a.fields)), format.Skipped(rows)
		for i := range n {
			columns[i] = skip(columns[i].Name)
		}
		return columns[n:]
	}
	if a.fields == nil {
		columns[0].Rows, columns[0].Data = rows, data
		if a.swapped {
			format.SwapBytes(data, a.Type.Size())
		}
		return columns[1:]
	}
	last := len(a.Shape) - 1
	for i, f := range a.fields {
		columns[i].Rows = rows
		f.fill(&columns[i], data, a.Shape[last], a.Shape[:last])
	}
	return columns[len(a.fields):]
}

// sideBySide returns a part whose columns are arrays with the same number of rows.
func sideBySide(arrays []array) (format.Part, error) {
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
		p.Skipped += int64(a.rows) * int64(a.RowBytes()-a.readBytes())
		p.Columns = append(p.Columns, a.columns()...)
	}
	p.Read = func(ctx context.Context, write func([]format.Column) error) (err error) {
		columns, readers := slices.Clone(p.Columns), make([]io.Reader, len(arrays))
		bytes := 0
		for i, a := range arrays {
			readers[i] = io.MultiReader()
			if a.skipped {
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
			memory[i] = make([]byte, step*a.readBytes())
		}
		for done := 0; done < p.Rows; done += step {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			n, rest := min(step, p.Rows-done), columns
			for i, a := range arrays {
				data := memory[i][:n*a.readBytes()]
				if read, err := io.ReadFull(readers[i], data); err != nil {
					return &format.RowError{File: a.file, Row: a.first + done + read/a.RowBytes(), Err: format.Truncated(err)}
				}
				rest = a.fill(rest, data, n)
			}
			if err := write(columns); err != nil {
				return err
			}
		}
		for i, a := range arrays {
			if n, err := io.ReadFull(readers[i], make([]byte, 1)); n > 0 {
				return fmt.Errorf("%s: unexpected data after the end of the array (%d rows)", a.file, a.rows)
			} else if err != io.EOF { // gzip returns io.EOF only if the checksum is right
				return fmt.Errorf("%s: %w", a.file, format.Truncated(err))
			}
		}
		return nil
	}
	return p, nil
}
