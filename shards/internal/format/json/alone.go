package json

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
)

// decodeAlone decodes a passage of a stream. A stream can't survey its data set, so an irregular
// passage gets its own plan. The stream then compares the columns with those of its first rows.
func (f *file) decodeAlone(ctx context.Context, p *text.Passage, rows *format.Rows) error {
	o := NewObjects(ctx, f.mode, rows)
	o.apart = true
	err := o.read(ctx, p)
	if !errors.Is(err, errMisfit) && !errors.Is(err, format.ErrIrregular) {
		keepRows(rows)
		return err
	}
	mode := f.mode
	if mode.Plan == nil {
		if mode.Plan, err = f.planFor(ctx, p); err != nil {
			return f.Err(err)
		}
	}
	rows.Reset(f.Name, p.Row)
	err = NewObjects(ctx, mode, rows).read(ctx, p)
	keepRows(rows)
	return err
}

// keepRows gives rows without any value a column of nulls, which has no name. Other rows of the stream
// have the values.
func keepRows(rows *format.Rows) {
	if rows.Width() == 0 {
		rows.Column("")
	}
}

// planFor returns the plan for a passage.
func (f *file) planFor(ctx context.Context, p *text.Passage) (*format.Plan, error) {
	s := &survey{}
	mode := format.Mode{Whole: f.mode.Whole, Plan: &format.Plan{}, Survey: s}
	mode.Skip = func(*format.RowError) error { return nil } // decoding reports them
	rows := format.NewRows(f.Name, nil)
	rows.Reset(f.Name, p.Row)
	quiet, _ := format.Collect(ctx)
	if err := NewObjects(quiet, mode, rows).read(quiet, p); err != nil {
		return nil, err
	}
	return s.plan()
}
