package mapped

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// readMasked calls readBatch and then applies the options for nulls. It fills in the batch's null masks if
// Options.Nulls is set, and rejects incomplete rows if nulls count as bad samples.
func (t *Table) readMasked(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (*batch.Batch, error) {
	b, err := t.readFrom(ctx, step, subtables, rest)
	if err == nil && t.opts.nullsAreBadRows() {
		if err := t.checkComplete(step, subtables); err != nil {
			b.Release()
			return nil, err
		}
	}
	if err != nil || !t.opts.Nulls || t.opts.Whole {
		return b, err
	}
	for i, row := range step.Samples {
		from, at := t.locate(row, subtables)
		for column, n := range from.nulls {
			if n == 0 {
				continue
			}
			null, err := from.nullIn(column, at)
			if err != nil {
				b.Release()
				return nil, err
			}
			b.SetNull(t.fields[column].Name, i, null)
		}
	}
	return b, nil
}

// checkComplete returns a *batch.SampleError for the first sample in step that contains a null for which no fill
// value is set.
func (t *Table) checkComplete(step batch.Step, subtables *Subtables) error {
	for _, row := range step.Samples {
		from, at := t.locate(row, subtables)
		for column, n := range from.nulls {
			if n == 0 || from.filled(column) {
				continue
			}
			null, err := from.nullIn(column, at)
			if err != nil {
				return err
			}
			if null.Any() {
				return &batch.SampleError{Sample: row, Err: fmt.Errorf("%w in column %q", fault.ErrIncomplete, t.fields[column].Name)}
			}
		}
	}
	return nil
}

// nullMask returns the null mask for the given batch column and row. If the column is a matrix made of several stored
// columns, their masks are concatenated.
func (t *Table) nullIn(column, row int) (null batch.Null, err error) {
	members := t.members[column]
	err = t.inRecord(row, func(r *record, row int) {
		null = batch.Null{}
		for _, k := range members {
			v, f := &r.values[k], t.columns[k].Field
			whole := v.Null(row, f.Values())
			if whole && len(members) == 1 {
				null.Row = true
				return
			}
			items := 1
			if f.Ragged() {
				begin, end, _ := v.Row(row)
				items = end - begin
				f = f.Item()
			}
			within := !whole && v.NullWithin(row, f.Values())
			if !within && len(members) == 1 {
				return
			}
			marks := slices.Repeat([]bool{whole}, items*f.Values())
			if within {
				v.MarkNulls(row, f.Values(), marks)
			}
			null.Values = append(null.Values, marks...)
		}
	})
	if !null.Any() {
		return batch.Null{}, err
	}
	return null, err
}
