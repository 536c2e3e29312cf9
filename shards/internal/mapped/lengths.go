package mapped

import (
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/mmap"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
)

// Lengths implements Reader.
func (t *Table) Lengths(column string) ([]int, error) {
	i, err := schema.Ragged(t.fields, column)
	if err != nil {
		return nil, err
	}
	lengths := make([]int, 0, t.rows)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrClosed
	}
	for _, r := range t.records {
		err := r.file.Load()
		if errors.Is(err, mmap.ErrFull) {
			err = errors.Join(t.space.Clear(), r.file.Load())
		}
		if err == nil {
			err = ipcfile.Guard(func() error {
				lengths, err = appendLengths(lengths, &r.values[i], r.end-r.first)
				if err == nil && !r.file.Intact() {
					err = mmap.ErrChanged
				}
				return err
			})
		}
		if err != nil {
			return nil, r.file.BatchErr(r.batch, fmt.Errorf("column %q: %w", column, err))
		}
	}
	return lengths, nil
}

func appendLengths(lengths []int, values *ipcfile.Values, rows int) ([]int, error) {
	for row := range rows {
		begin, end, ok := values.Row(row)
		if !ok {
			return nil, values.RowErr(row)
		}
		lengths = append(lengths, end-begin)
	}
	return lengths, nil
}
