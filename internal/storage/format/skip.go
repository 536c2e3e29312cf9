package format

import (
	"errors"

	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Skip discards the current row, which failed with err, and returns nil. It returns an error instead if mode does not
// allow skipping the row. err must come from Err or ErrAt.
func (r *Rows) Skip(notes note.Sink, mode Mode, err error) error {
	row, ok := errors.AsType[*RowError](err)
	if mode.Skip == nil || !ok || errors.Is(err, memory.ErrInsufficient) {
		return err
	}
	if errors.Is(err, ErrType) || errors.Is(err, ErrRestOfFile) || errors.Is(err, ErrDoubt) { // skipping the row would not help
		return err
	}
	if notes.Skipped != nil {
		notes.Skipped(row)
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
