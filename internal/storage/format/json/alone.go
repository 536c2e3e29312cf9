package json

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// decodeStreamed decodes the records of p into rows while streaming. A stream cannot infer a schema from the whole
// dataset, so if the records are irregular, a schema is inferred from p alone. The stream later checks the resulting
// columns against those of its first rows.
func (f *file) decodeStreamed(_ context.Context, notes note.Sink, p *text.Segment, rows *format.Rows) error {
	err := f.tryDecode(notes, p, rows)
	if err == errNeedsPlan {
		mode := f.mode
		if mode.Plan == nil {
			if mode.Plan, err = f.inferSegmentPlan(notes, p); err != nil {
				return f.Err(err)
			}
		}
		rows.Reset(f.Name, p.Row)
		err = f.newDecoder(notes, mode, rows).decodeSegment(notes, p)
	}
	if rows.Width() == 0 {
		rows.Column("") // Rows needs at least one column, and the stream ignores this one
	}
	return err
}

var errNeedsPlan = errors.New("internal error: JSON rows that differ in structure were decoded before the schema was inferred")

// tryDecode decodes the records of p into rows, or returns errNeedsPlan if they require schema inference first. In
// that case it reports no skipped rows, because they may be valid under the inferred schema.
func (f *file) tryDecode(notes note.Sink, p *text.Segment, rows *format.Rows) error {
	var skipped []*format.RowError
	mode := f.mode
	if mode.Skip != nil {
		mode.Skip = func(bad *format.RowError) error {
			skipped = append(skipped, bad)
			return nil
		}
	}
	o := f.newDecoder(notes, mode, rows)
	var empty []string // Defer the warnings about empty objects, because a plan may keep those objects as JSON.
	warnEmpty := o.warnEmpty
	o.warnEmpty = func(column string) { empty = append(empty, column) }
	o.isPartial = true
	err := o.decodeSegment(notes, p)
	if errors.Is(err, errIncompatibleRows) || errors.Is(err, format.ErrIrregular) {
		return errNeedsPlan
	}
	for _, column := range empty {
		warnEmpty(column)
	}
	for _, bad := range skipped {
		if err := f.mode.Skip(bad); err != nil {
			return err
		}
	}
	return err
}

// inferSegmentPlan runs schema inference on the records of p, and returns a decoding plan for the requested columns.
func (f *file) inferSegmentPlan(notes note.Sink, p *text.Segment) (*format.Plan, error) {
	s := &schemaInferrer{filter: columnFilter(f.wanted)}
	mode := format.Mode{Whole: f.mode.Whole, Plan: &format.Plan{}, SchemaInference: s}
	mode.Skip = func(*format.RowError) error { return nil } // bad rows are reported during decoding
	rows := format.NewRows(f.Name, nil)
	rows.Reset(f.Name, p.Row)
	quiet := notes.Redirect(nil)
	if err := NewDecoder(quiet, mode, rows).decodeSegment(quiet, p); err != nil {
		return nil, err
	}
	return s.buildPlan()
}
