package format

import (
	"context"
	"errors"
)

// Skip discards the current row, which failed with err, and returns nil. It returns an error instead if mode does not
// allow skipping the row. err must come from Err or ErrAt.
func (r *Rows) Skip(ctx context.Context, mode Mode, err error) error {
	row, ok := errors.AsType[*RowError](err)
	if mode.Skip == nil || !ok {
		return err
	}
	if errors.Is(err, ErrType) || errors.Is(err, ErrRest) { // skipping the row would not help
		return err
	}
	if see, ok := ctx.Value(skippedKey{}).(func(*RowError)); ok {
		see(row)
	}
	if err := mode.Skip(row); err != nil {
		return err
	}
	for i, b := range r.columns {
		if b.since == r.row+r.rows { // the bad row created this column and all later ones
			for _, b := range r.columns[i:] {
				delete(r.byName, b.Name)
			}
			r.columns = r.columns[:i]
			break
		}
		if b.Rows > r.rows {
			b.Truncate(r.rows)
		}
	}
	r.keys = r.keys[:r.endedKeys]
	r.next = 0
	r.row++ // row numbers include skipped rows
	return nil
}

type skippedKey struct{}

// WithSkipObserver returns a context that makes Rows.Skip call onSkip for each skipped row, so that the caller can
// count them. It does not affect which rows are skipped.
func WatchSkipped(ctx context.Context, see func(*RowError)) context.Context {
	return context.WithValue(ctx, skippedKey{}, see)
}
