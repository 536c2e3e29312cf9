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
func (t *Table) readMasked(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (*batch.Batch, error) {
	b, err := t.readBatch(ctx, step, subtables, decoded)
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
		table, tableRow := t.resolveRow(row, subtables)
		for column, n := range table.nulls {
			if n == 0 {
				continue
			}
			null, err := table.nullMask(column, tableRow)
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
		table, tableRow := t.resolveRow(row, subtables)
		for column, n := range table.nulls {
			if n == 0 || table.hasFillValue(column) {
				continue
			}
			null, err := table.nullMask(column, tableRow)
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
func (t *Table) nullMask(column, row int) (null batch.Null, err error) {
	members := t.members[column]
	err = t.withRecord(row, func(r *record, row int) {
		null = batch.Null{}
		for _, k := range members {
			v, f := &r.values[k], t.columns[k].Field
			isNull := v.IsNull(row, f.Values())
			if isNull && len(members) == 1 {
				null.Row = true
				return
			}
			items := 1
			if f.Ragged() {
				begin, end, _ := v.Row(row)
				items = end - begin
				f = f.Item()
			}
			hasInnerNulls := !isNull && v.HasInnerNulls(row, f.Values())
			if !hasInnerNulls && len(members) == 1 {
				return
			}
			marks := slices.Repeat([]bool{isNull}, items*f.Values())
			if hasInnerNulls {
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
