package mapped

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Nulls implements Reader.
func (t *Table) Nulls() []int { return t.nulls }

// Null implements Reader.
func (t *Table) Null(column, row int) (null, within bool, err error) {
	return t.null(column, row, nil)
}

// findNulls reports whether the given row of a column is null, and whether it is non-null but contains nulls. In the
// second case, it also sets mask[i] for each null value i. mask may be nil.
func (t *Table) null(column, row int, values []bool) (null, within bool, err error) {
	err = t.inRecord(row, func(r *record, row int) {
		for _, k := range t.members[column] {
			v, f := &r.values[k], t.columns[k].Field
			null = null || v.Null(row, f.Values())
			if f.Ragged() {
				f = f.Item()
			}
			if v.NullWithin(row, f.Values()) {
				within = true
				v.MarkNulls(row, f.Values(), values)
			}
		}
	})
	return null, within, err
}

// withRecord locks the table and calls read with the record batch that contains row, and the row's index in that
// record batch. Memory faults are returned as errors. read may be called again if a remote mount has reconnected.
func (t *Table) inRecord(row int, read func(r *record, row int)) error {
	if t.space == nil {
		t.mu.RLock()
		defer t.mu.RUnlock()
	} else { // other shards may have to be unmapped
		t.mu.Lock()
		defer t.mu.Unlock()
	}
	if t.closed {
		return ErrClosed
	}
	r := &t.records[t.recordOf(row)]
	err := r.file.Load()
	if errors.Is(err, mmap.ErrFull) {
		err = errors.Join(t.space.Clear(), r.file.Load())
	}
	if err != nil {
		return r.file.Err(err)
	}
	return ipcfile.Retry(context.Background(), t.requests, func() error {
		err := ipcfile.Guard(func() error { // the file may be truncated
			read(r, row-r.first)
			return nil
		})
		if err != nil {
			return r.file.Err(err)
		}
		return nil
	})
}

// resolveRow returns the subtable that contains row, and the row's index in that subtable. If subtables is nil, it
// returns t and row.
func (t *Table) locate(row int, subtables *Subtables) (*Table, int) {
	if subtables == nil {
		return t, row
	}
	p := subtables.Of(row)
	return p.Table, row - p.First
}

// ReadNulls implements Reader.
func (t *Table) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	return t.readNulls(ctx, step, nil, nil)
}

func (t *Table) readNulls(ctx context.Context, step batch.Step, subtables *Subtables, rest *batch.Batch) (*batch.Batch, []ipcfile.Null, error) {
	if t.opts.Whole {
		return nil, nil, fault.Optionf("shards: cannot copy a table that was opened with Options.Whole; open it without that option")
	}
	b, err := t.readFrom(ctx, step, subtables, rest)
	if err != nil {
		return nil, nil, err
	}
	null, err := t.nullRows(b, step.Samples, subtables)
	if err != nil {
		b.Release()
		return nil, nil, err
	}
	return b, null, nil
}

// collectNullMasks returns the null masks for each column of b, which was read from the given table rows. The masks
// are nil for columns that have no nulls or that have a fill value.
func (t *Table) nullRows(b *batch.Batch, rows []int, subtables *Subtables) ([]ipcfile.Null, error) {
	null := make([]ipcfile.Null, len(t.fields))
	for i, row := range rows {
		from, at := t.locate(row, subtables)
		for column, n := range from.nulls {
			if n == 0 || t.filled(column) {
				continue
			}
			is, within, err := from.Null(column, at)
			if err != nil {
				return nil, err
			}
			if within {
				c := b.Column(t.fields[column].Name)
				if null[column].Values == nil {
					null[column].Values = make([]bool, valuesBefore(&c, c.Rows))
				}
				if _, _, err := from.null(column, at, null[column].Values[valuesBefore(&c, i):valuesBefore(&c, i+1)]); err != nil {
					return nil, err
				}
			}
			if is {
				if null[column].Rows == nil {
					null[column].Rows = make([]bool, len(rows))
				}
				null[column].Rows[i] = true
			}
		}
	}
	return null, nil
}

// valuesBefore returns the number of scalar values in c that precede the given row.
func valuesBefore(c *batch.Column, rows int) int {
	if c.Ragged() {
		return int(c.Offsets[rows]) * c.Item().Values()
	}
	return rows * c.Values()
}

// padMask appends false to mask until its length is n.
func extend(mask []bool, n int) []bool { return append(mask, make([]bool, n-len(mask))...) }
