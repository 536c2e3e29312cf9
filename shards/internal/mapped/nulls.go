package mapped

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Nulls implements Reader.
func (t *Table) Nulls() []int { return t.nulls }

// Null implements Reader.
func (t *Table) Null(column, row int) (null, within bool, err error) {
	if t.space == nil {
		t.mu.RLock()
		defer t.mu.RUnlock()
	} else { // other shards may have to make room
		t.mu.Lock()
		defer t.mu.Unlock()
	}
	if t.closed {
		return false, false, ErrClosed
	}
	i := t.recordOf(row)
	file := t.records[i].file
	if err = file.Load(); errors.Is(err, mmap.ErrFull) {
		err = errors.Join(t.space.Clear(), file.Load())
	}
	if err != nil {
		return false, false, file.Err(err)
	}
	row -= t.records[i].first
	err = ipcfile.Guard(func() error { // the file may be truncated
		for _, k := range t.members[column] {
			v, f := &t.records[i].values[k], t.columns[k].Field
			null = null || v.Null(row, f.Values())
			if f.Ragged() {
				f = f.Item()
			}
			within = within || v.NullWithin(row, f.Values())
		}
		return nil
	})
	return null, within, err
}

// ReadNulls implements Reader.
func (t *Table) ReadNulls(ctx context.Context, step batch.Step) (*batch.Batch, []ipcfile.Null, error) {
	return t.readNulls(ctx, step, nil)
}

func (t *Table) readNulls(ctx context.Context, step batch.Step, parts Parts) (*batch.Batch, []ipcfile.Null, error) {
	b, err := t.readFrom(ctx, step, parts)
	if err != nil {
		return nil, nil, err
	}
	null, err := t.nullRows(step.Samples, parts)
	if err != nil {
		b.Release()
		return nil, nil, err
	}
	return b, null, nil
}

// nullRows says for each column which of some rows are null. A column without nulls has
// no entry.
func (t *Table) nullRows(rows []int, parts Parts) ([]ipcfile.Null, error) {
	null := make([]ipcfile.Null, len(t.fields))
	for i, row := range rows {
		from, at := t, row
		if parts != nil {
			p := &parts[parts.At(row)]
			from, at = p.Table, row-p.First
		}
		for column, n := range from.nulls {
			name := t.fields[column].Name
			if _, filled := t.opts.Fill[name]; n == 0 || filled {
				continue
			}
			is, within, err := from.Null(column, at)
			if err != nil {
				return nil, err
			}
			if within {
				return nil, fmt.Errorf("shards: row %d: column %q has a null in a list: only a whole list can be null: replace the nulls of this column by a value (Options.Fill)", row, name)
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
