package scan

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// block is a group of rows that a decoder returns at one time, along with its position in the unit (usually a file)
// being read.
type block struct {
	columns []format.Column
	from    int // index of the first row in the block that is not yet consumed or skipped
	row     int // row number of the block's first row within the unit
	path    string
	opening []string // column names in the first block decoded from the unit
	lacks   []string // schema columns that the file lacks; set by alignColumns

	folder bool // whether each row is a separate file, as in an image folder
	part   *format.Part
}

func (b block) rows() int { return b.columns[0].Rows }

// fatalError wraps an error that is not caused by corrupt data, such as one returned by readUnit's callback. It ends
// the scan even if Options.SkipBad is set.
type stop struct{ error }

func (s stop) Unwrap() error { return s.error }

// readUnit calls visit for each block of rows in the named unit, omitting the first skip rows. No row is delivered
// twice, even if the decoder has to restart. If types is not nil, it overrides type inference in formats such as CSV.
// An error from visit is wrapped in a fatalError.
func (s *Stream) readUnit(ctx context.Context, name string, skip int, types []format.Column, use func(block) error) error {
	u := s.byName[name]
	if u == nil {
		return fmt.Errorf("%s: %w", s.FullName(name), errUnlisted)
	}
	r := unitReader{path: u.path, folder: s.Format.Folder, next: skip, use: use}
	err := watch(ctx, func(ctx context.Context) error {
		parts, err := s.partsOf(ctx, u)
		for i := 0; i < len(parts) && err == nil; i++ {
			err = s.readTyped(ctx, &r, parts[i], types)
		}
		return err
	})
	switch {
	case r.stopped != nil:
		return stop{r.stopped}
	case err == nil && r.row < skip:
		return stop{fmt.Errorf("shards: file %s has only %d rows, but reading should start at row %d: %w",
			u.path, r.row, skip, fault.ErrShortened)}
	}
	return err
}

// unitReader reads the parts of a Unit in order, and passes each block of new rows to visit.
type unitReader struct {
	path    string
	folder  bool
	use     func(block) error
	row     int      // row number at which the next decoded block starts
	next    int      // first row that has been neither delivered nor skipped
	stopped error    // error returned by visit
	opening []string // column names in the first decoded block
}

func (r *unitReader) readPart(ctx context.Context, p *format.Part) error {
	first := r.row
	if p.Rows >= 0 && first+p.Rows <= r.next {
		r.row += p.Rows
		return nil
	}
	write := func(columns []format.Column) error {
		if r.opening == nil {
			for _, c := range columns {
				r.opening = append(r.opening, c.Name)
			}
		}
		b := block{columns: columns, from: max(0, r.next-r.row), row: r.row, path: r.path, opening: r.opening, part: p, folder: r.folder}
		r.row += b.rows()
		if r.row <= r.next {
			return context.Cause(ctx)
		}
		r.next = r.row
		r.stopped = r.use(b)
		return r.stopped
	}
	for {
		r.row = first
		if err := p.Read(ctx, write); r.stopped != nil || !errors.Is(err, format.ErrAgain) {
			return err
		}
	}
}
