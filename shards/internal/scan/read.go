package scan

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// block is the rows of a unit that a decoder hands over at once.
type block struct {
	columns []format.Column
	from    int // the index in columns of the first row to use; earlier ones are skipped or used
	row     int // the number in the unit of row 0 of columns
	path    string
	opening []string // the names of the columns in the first block of the unit that was decoded
	lacks   []string // the columns of the head that its file lacks; choose sets them

	folder bool // whether each row has its own file
	part   *format.Part
}

func (b block) rows() int { return b.columns[0].Rows }

// stop wraps an error that isn't the unit's fault, such as one from the callback of readUnit. It
// ends the scan, even if Options.SkipBad is set.
type stop struct{ error }

func (s stop) Unwrap() error { return s.error }

// readUnit calls use for each block of a unit, without the first skip rows. No row comes twice,
// even if the format has to start a part again. If types isn't nil, formats that guess their types,
// such as CSV, use these instead. An error of use is returned as a stop.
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

// unitReader reads the parts of a unit in turn.
type unitReader struct {
	path    string
	folder  bool
	use     func(block) error
	row     int      // the first row of the next block
	next    int      // the first row that use hasn't got, and that isn't skipped
	stopped error    // the error of use
	opening []string // see block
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
