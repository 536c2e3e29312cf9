package mapped

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Nulls implements Reader.
func (t *Table) Nulls() []int { return t.nulls }

// Null implements Reader.
func (t *Table) Null(column, row int) (null, hasInnerNulls bool, err error) {
	return t.findNulls(column, row, nil)
}

// findNulls reports whether the given row of a column is null, and whether it is non-null but contains nulls. In the
// second case, it also sets mask[i] for each null value i. mask may be nil.
func (t *Table) findNulls(column, row int, mask []bool) (null, hasInnerNulls bool, err error) {
	err = t.withRecord(row, func(r *record, row int) {
		rest := mask // starts at the current matrix member
		for _, k := range t.members[column] {
			v, f := &r.values[k], t.columns[k].Field
			null = null || v.IsNull(row, f.Values())
			if f.Ragged() {
				f = f.Item()
			}
			if v.HasInnerNulls(row, f.Values()) {
				hasInnerNulls = true
				v.MarkNulls(row, f.Values(), rest)
			}
			rest = rest[min(f.Values(), len(rest)):]
		}
	})
	return null, hasInnerNulls, err
}

// withRecord locks the table and calls read with the record batch that contains row, and the row's index in that
// record batch. Memory faults are returned as errors. read may be called again if a remote mount has reconnected.
func (t *Table) withRecord(row int, read func(r *record, row int)) error {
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
	r := &t.records[t.findRecord(row)]
	err := r.file.Load()
	if errors.Is(err, mmap.ErrFull) {
		err = errors.Join(t.space.Clear(), r.file.Load())
	}
	if err != nil {
		return r.file.WrapError(err)
	}
	return ipcfile.Retry(context.Background(), t.requests, func() error {
		err := ipcfile.Guard(func() error { // the file may be truncated
			read(r, row-r.first)
			return nil
		})
		if err != nil {
			return r.file.WrapError(err)
		}
		return nil
	})
}

// resolveRow returns the subtable that contains row, and the row's index in that subtable. If subtables is nil, it
// returns t and row.
func (t *Table) resolveRow(row int, subtables *Subtables) (*Table, int) {
	if subtables == nil {
		return t, row
	}
	p := subtables.ForRow(row)
	return p.Table, row - p.First
}

// ReadNulls implements Reader.
func (t *Table) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	return t.readNulls(ctx, step, nil, nil)
}

func (t *Table) readNulls(ctx context.Context, step batch.Step, subtables *Subtables, decoded *batch.Batch) (*batch.Batch, []ipcfile.Null, error) {
	if t.opts.Whole {
		return nil, nil, fault.Optionf("shards: cannot copy a table that was opened with Options.Whole; open it without that option")
	}
	b, err := t.readBatch(ctx, step, subtables, decoded)
	if err != nil {
		return nil, nil, err
	}
	null, err := t.collectNullMasks(b, step.Samples, subtables)
	if err != nil {
		b.Release()
		return nil, nil, err
	}
	return b, null, nil
}

// collectNullMasks returns the null masks for each column of b, which was read from the given table rows. The masks
// are nil for columns that have no nulls or that have a fill value.
func (t *Table) collectNullMasks(b *batch.Batch, rows []int, subtables *Subtables) ([]ipcfile.Null, error) {
	null := make([]ipcfile.Null, len(t.fields))
	for i, row := range rows {
		table, tableRow := t.resolveRow(row, subtables)
		for column, n := range table.nulls {
			if n == 0 || t.hasFillValue(column) {
				continue
			}
			isNull, hasInnerNulls, err := table.Null(column, tableRow)
			if err != nil {
				return nil, err
			}
			if hasInnerNulls {
				c := b.Column(t.fields[column].Name)
				if null[column].Values == nil {
					null[column].Values = make([]bool, valuesBefore(&c, c.Rows))
				}
				if _, _, err := table.findNulls(column, tableRow, null[column].Values[valuesBefore(&c, i):valuesBefore(&c, i+1)]); err != nil {
					return nil, err
				}
			}
			if isNull {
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
func valuesBefore(c *batch.Column, row int) int {
	if c.Ragged() {
		return int(c.Offsets[row]) * c.Item().Values()
	}
	return row * c.Values()
}

// padMask appends false to mask until its length is n.
func padMask(mask []bool, n int) []bool { return append(mask, make([]bool, n-len(mask))...) }
