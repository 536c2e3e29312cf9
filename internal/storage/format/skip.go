package format

import (
	"context"
	"errors"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
)

// Skip discards the current row, which failed with err, and returns nil. It returns an error instead if mode does not
// allow skipping the row. err must come from Err or ErrAt.
func (r *Rows) Skip(ctx context.Context, mode Mode, err error) error {
	row, ok := errors.AsType[*RowError](err)
	if mode.Skip == nil || !ok || errors.Is(err, memory.ErrInsufficient) {
		return err
	}
	if errors.Is(err, ErrType) || errors.Is(err, ErrRestOfFile) || errors.Is(err, ErrDoubt) { // skipping the row would not help
		return err
	}
	if onSkip, ok := ctx.Value(skippedKey{}).(func(*RowError)); ok {
		onSkip(row)
	}
	if err := mode.Skip(row); err != nil {
		return err
	}
	for i, b := range r.columns {
		if b.firstRow == r.baseRow+r.pendingRows { // the bad row created this column and all later ones
			for _, b := range r.columns[i:] {
				delete(r.byName, b.Name)
			}
			r.columns = r.columns[:i]
			break
		}
		if b.Rows > r.pendingRows {
			b.Truncate(r.pendingRows)
		}
	}
	r.keys = r.keys[:r.committedKeys]
	r.nextColumn = 0
	r.baseRow++ // row numbers include skipped rows
	return nil
}

type skippedKey struct{}

// WithSkipObserver returns a context that makes Rows.Skip call onSkip for each skipped row, so that the caller can
// count them. It does not affect which rows are skipped.
func WithSkipObserver(ctx context.Context, onSkip func(*RowError)) context.Context {
	return context.WithValue(ctx, skippedKey{}, onSkip)
}
