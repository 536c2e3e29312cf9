package mapped

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/mmap"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Lengths implements Reader.
func (t *Table) Lengths(column string) ([]int, error) {
	i, err := schema.FindRagged(t.fields, column)
	if err != nil {
		return nil, err
	}
	lengths := make([]int, t.rows)
	if err := t.ReadLengths(context.Background(), i, 0, lengths); err != nil {
		return nil, err
	}
	return lengths, nil
}

// ReadLengths implements Reader.
func (t *Table) ReadLengths(ctx context.Context, column, first int, lengths []int) error {
	read := func(exclusive bool) error {
		return ipcfile.Retry(ctx, t.requests, func() error { return t.readLengths(ctx, column, first, lengths, exclusive) })
	}
	t.mu.RLock()
	err := read(false)
	t.mu.RUnlock()
	if errors.Is(err, mmap.ErrFull) {
		t.mu.Lock()
		defer t.mu.Unlock()
		err = read(true)
	}
	return err
}

// readLengths implements ReadLengths. The caller must hold t.mu, and sets exclusive if it holds the write lock. In
// that case, other shards are unmapped when the limit on memory mappings is reached.
func (t *Table) readLengths(ctx context.Context, column, first int, lengths []int, exclusive bool) error {
	if t.closed {
		return ErrClosed
	}
	if err := t.checkForChanges(ctx, time.Now()); err != nil {
		return err
	}
	if len(lengths) >= 1024 { // this many offsets span several pages
		if err := t.loadOffsetPages(ctx, column, first, first+len(lengths)); err != nil {
			return err
		}
	}
	for len(lengths) > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		r := &t.records[t.findRecord(first)]
		n := min(len(lengths), r.end-first)
		err := r.file.Load()
		if exclusive && errors.Is(err, mmap.ErrFull) {
			err = errors.Join(t.space.Clear(), r.file.Load())
		}
		if err == nil {
			err = ipcfile.Guard(func() error { return r.readLengths(column, first-r.first, lengths[:n]) })
		}
		if err != nil {
			return r.file.WrapBatchError(r.batch, fmt.Errorf("column %q: %w", t.fields[column].Name, err))
		}
		first, lengths = first+n, lengths[n:]
	}
	return nil
}

// readLengths fills lengths with the row lengths of a variable-length column, starting at the given row of the record
// batch.
func (r *record) readLengths(column, row int, lengths []int) error {
	values := &r.values[column]
	for i := range lengths {
		begin, end, ok := values.Row(row + i)
		if !ok {
			return values.RowErr(row + i)
		}
		lengths[i] = end - begin
	}
	if !r.file.Intact() {
		return r.file.FaultError(0)
	}
	return nil
}
