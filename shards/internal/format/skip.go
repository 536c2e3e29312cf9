package format

import (
	"context"
	"errors"
)

// Skip discards the current row if mode allows to leave it out. Otherwise it returns an error. err
// must come from Err or ErrAt.
func (r *Rows) Skip(ctx context.Context, mode Mode, err error) error {
	row, ok := errors.AsType[*RowError](err)
	if mode.Skip == nil || !ok || errors.Is(err, ErrType) || errors.Is(err, ErrRest) {
		return err
	}
	if see, ok := ctx.Value(skippedKey{}).(func(*RowError)); ok {
		see(row)
	}
	if err := mode.Skip(row); err != nil {
		return err
	}
	for i, b := range r.columns {
		if b.since == r.row+r.rows { // so are those after it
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
	r.row++ // the next one is still the next row of the file
	return nil
}

type skippedKey struct{}

// WatchSkipped returns a context in which Rows.Skip passes the rows that it leaves out to see, which
// counts them. It doesn't change the rows.
func WatchSkipped(ctx context.Context, see func(*RowError)) context.Context {
	return context.WithValue(ctx, skippedKey{}, see)
}
