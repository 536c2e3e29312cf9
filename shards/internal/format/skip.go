package format

import (
	"context"
	"errors"
)

type skipKey struct{}

// Skipping returns a context with which parts leave out bad rows, if they can go on behind
// them. bad is called for each, and again if the part is read again. If it returns an
// error, reading ends with it.
func Skipping(ctx context.Context, bad func(*RowError) error) context.Context {
	return context.WithValue(ctx, skipKey{}, bad)
}

// WatchSkipped returns a context that also passes the rows that are left out to see.
func WatchSkipped(ctx context.Context, see func(*RowError)) context.Context {
	bad, ok := ctx.Value(skipKey{}).(func(*RowError) error)
	if !ok {
		return ctx
	}
	return Skipping(ctx, func(row *RowError) error {
		see(row)
		return bad(row)
	})
}

// skip returns nil if a row with an error is left out, or else the error.
func skip(ctx context.Context, err error) error {
	bad, ok := ctx.Value(skipKey{}).(func(*RowError) error)
	row, is := errors.AsType[*RowError](err)
	if !ok || !is || errors.Is(err, errType) || errors.Is(err, errRest) {
		return err
	}
	return bad(row)
}

// Skip discards the current row if it may be left out. Otherwise it returns the error.
func (r *Rows) Skip(ctx context.Context, err error) error {
	if err := skip(ctx, err); err != nil {
		return err
	}
	for i, b := range r.columns {
		if b.since == r.row+r.rows { // so are those behind it
			for _, b := range r.columns[i:] {
				delete(r.byName, b.Name)
			}
			r.columns = r.columns[:i]
			break
		}
		if b.Rows > r.rows {
			b.cut(r.rows)
		}
	}
	r.next = 0
	r.row++ // the next one is still the next row of the file
	return nil
}

// cut removes the rows from n on.
func (b *building) cut(n int) {
	if b.Null != nil {
		b.Null = b.Null[:n]
	}
	if b.Ragged() {
		b.Offsets = b.Offsets[:n+1]
		b.Data = b.Data[:int(b.Offsets[n])*b.Item().RowBytes()]
	} else if b.Kind != "" {
		b.Data = b.Data[:n*b.RowBytes()]
	}
	b.Rows = n
}
