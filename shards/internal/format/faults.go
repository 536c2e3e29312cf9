package format

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// Faults has the first error of each column with a value that can't be read. Only a user who asks
// for the column gets it.
type Faults map[string]error

// Add notes an error in the current row, and returns nil. It returns the error if that isn't
// about one column, if reading again avoids it, or if bad rows are left out instead.
func (f Faults) Add(mode Mode, rows *Rows, column string, err error) error {
	again := errors.Is(err, ErrAgain) || errors.Is(err, ErrIrregular) || errors.Is(err, ErrInColumn)
	if err == nil || mode.Skip != nil || again || errors.Is(err, ErrWholeRow) || rows.bytes > MaxBlockBytes {
		return err
	}
	if f[column] == nil {
		f[column] = rows.Err(err)
		rows.Column(column)
	}
	return nil
}

// Marking returns a function that passes rows to write, with the faults. The fault of a column of
// JSON also holds for its fields.
func (f Faults) Marking(write func([]Column) error) func([]Column) error {
	return func(columns []Column) error {
		for name, err := range f {
			for i, c := range columns {
				if c.Name == name || f[c.Name] == nil && strings.HasPrefix(c.Name, name+".") {
					columns[i] = Faulty(c.Name, c.Rows, err)
				}
			}
		}
		return write(columns)
	}
}

// WithFaulty returns the part with more columns, which can't be read.
func (p Part) WithFaulty(faulty []Column) Part {
	read := p.Read
	p.Columns = slices.Concat(p.Columns, faulty)
	p.Read = func(ctx context.Context, write func([]Column) error) error {
		return read(ctx, func(columns []Column) error {
			columns = slices.Clip(columns)
			for _, c := range faulty {
				columns = append(columns, Faulty(c.Name, columns[0].Rows, errors.New(c.Fault)))
			}
			return write(columns)
		})
	}
	return p
}
