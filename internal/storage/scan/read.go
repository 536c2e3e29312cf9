package scan

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// block is a group of rows that a decoder returns at one time, along with its position in the unit (usually a file)
// being read.
type block struct {
	columns        []format.Column
	start          int // index of the first row in the block that is not yet consumed or skipped
	row            int // row number of the block's first row within the unit
	path           string
	initialColumns []string     // column names in the first block decoded from the unit
	missingColumns []string     // schema columns that the file lacks; set by alignColumns
	lateColumns    []lateColumn // columns that the schema lacks; set by alignColumns

	isFolder bool // whether each row is a separate file, as in an image folder
	part     *format.Part
}

func (b block) rows() int { return b.columns[0].Rows }

// fatalError wraps an error that is not caused by corrupt data, such as one returned by readUnit's callback. It ends
// the scan even if Options.SkipBad is set.
type fatalError struct{ error }

func (s fatalError) Unwrap() error { return s.error }

// readUnit calls visit for each block of rows in the named unit, omitting the first skip rows. No row is delivered
// twice, even if the decoder has to restart. If types is not nil, it overrides type inference in formats such as CSV.
// An error from visit is wrapped in a fatalError.
func (s *Stream) readUnit(ctx context.Context, name string, skip int, types []format.Column, visit func(block) error) error {
	u := s.byName[name]
	if u == nil {
		return fmt.Errorf("%s: %w", s.FullName(name), errUnlisted)
	}
	r := unitReader{path: u.path, isFolder: s.Format.Folder, next: skip, visit: visit}
	err := detectStorageErrors(ctx, func(ctx context.Context) error {
		parts, err := s.openUnit(ctx, u)
		for i := 0; i < len(parts) && err == nil; i++ {
			err = s.readWithTypes(ctx, &r, parts[i], types)
		}
		return err
	})
	switch {
	case r.visitErr != nil:
		return fatalError{r.visitErr}
	case err == nil && r.row < skip:
		return fatalError{fmt.Errorf("shards: file %s has only %d rows, but reading should start at row %d: %w",
			u.path, r.row, skip, fault.ErrShortened)}
	}
	return err
}

// unitReader reads the parts of a Unit in order, and passes each block of new rows to visit.
type unitReader struct {
	path           string
	isFolder       bool
	visit          func(block) error
	row            int      // row number at which the next decoded block starts
	next           int      // first row that has been neither delivered nor skipped
	visitErr       error    // error returned by visit
	initialColumns []string // column names in the first decoded block
}

func (r *unitReader) readPart(ctx context.Context, notes note.Sink, p *format.Part) error {
	first := r.row
	if p.Rows >= 0 && first+p.Rows <= r.next {
		r.row += p.Rows
		return nil
	}
	write := func(columns []format.Column) error {
		if r.initialColumns == nil {
			for _, c := range columns {
				r.initialColumns = append(r.initialColumns, c.Name)
			}
		}
		b := block{columns: columns, start: max(0, r.next-r.row), row: r.row, path: r.path, initialColumns: r.initialColumns, part: p, isFolder: r.isFolder}
		r.row += b.rows()
		if r.row <= r.next {
			return context.Cause(ctx)
		}
		r.next = r.row
		r.visitErr = r.visit(b)
		return r.visitErr
	}
	for {
		r.row = first
		if err := p.Read(ctx, notes, write); r.visitErr != nil || !errors.Is(err, format.ErrAgain) {
			return err
		}
	}
}
