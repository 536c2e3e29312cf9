package format

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// ColumnErrors maps the name of each column that contains an unreadable value to its first error. The error is
// reported only if the user selects that column.
type ColumnErrors map[string]error

// Add records that err occurred in the given column of the current row, and returns nil so that reading can continue.
// It returns err instead if the error affects more than one column, if reading the part again would avoid it, or if
// mode skips bad rows.
func (f ColumnErrors) Add(mode Mode, rows *Rows, column string, err error) error {
	if err == nil || mode.Skip != nil || errors.Is(err, memory.ErrInsufficient) {
		return err
	}
	needsReread := errors.Is(err, ErrAgain) || errors.Is(err, ErrIrregular) || errors.Is(err, ErrInColumn)
	affectsWholeRow := errors.Is(err, ErrWholeRow) || rows.pendingBytes > MaxBlockBytes
	if needsReread || affectsWholeRow {
		return err
	}
	if f[column] == nil {
		f[column] = rows.Err(err)
		rows.Column(column)
	}
	return nil
}

// WrapWrite returns a function that replaces the failed columns of a block with UnreadableColumn placeholders, and
// then calls write. An error in a JSON column also applies to the columns of its fields.
func (f ColumnErrors) WrapWrite(write func([]Column) error) func([]Column) error {
	return func(columns []Column) error {
		for name, err := range f {
			for i, c := range columns {
				if c.Name == name || f[c.Name] == nil && strings.HasPrefix(c.Name, name+".") {
					columns[i] = UnreadableColumn(c.Name, c.Rows, err)
				}
			}
		}
		return write(columns)
	}
}

// WithFaulty returns a copy of p that appends the given unreadable columns to its schema and to every block.
func (p Part) WithFaulty(unreadable []Column) Part {
	read := p.Read
	p.Columns = slices.Concat(p.Columns, unreadable)
	p.Read = func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
		return read(ctx, notes, func(columns []Column) error {
			columns = slices.Clip(columns)
			for _, c := range unreadable {
				columns = append(columns, UnreadableColumn(c.Name, columns[0].Rows, errors.New(c.Fault)))
			}
			return write(columns)
		})
	}
	return p
}
