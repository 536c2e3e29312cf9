package cache

import (
	"context"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// FindKeys returns the JSON keys (see format.Key) of a table with the given column types. x is the table's index, or
// nil.
func FindKeys(ctx context.Context, notes note.Sink, path string, x *index.Index, opts Options, types []format.Column) ([]format.Key, error) {
	if x == nil {
		return format.KeysOf(types), nil
	}
	keys := x.Flat.Columns[0].Keys
	if keys != nil || x.Whole == nil || all.Lookup(x.Format).JSON == nil {
		return keys, nil
	}
	return recoverKeys(ctx, notes, path, x, opts)
}
