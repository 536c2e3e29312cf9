package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
)

// This file recognizes datasets that v0.12.0 and earlier read differently.
// See format.NoteCorrection.

// noteFirstBlockCorrections decodes the first block of the indexed files, and records its corrections. Other blocks are
// decoded on demand, which is too late to reject a saved position. Invalid data is reported when its rows are read.
func noteFirstBlockCorrections(ctx context.Context, path string, x *index.Index, o cache.Options) error {
	o.Skipped = nil
	partContext, parts, err := cache.IndexedParts(ctx, path, x, o)
	first := slices.IndexFunc(parts, func(p format.Part) bool { return p.Rows > 0 })
	if err != nil || first < 0 {
		return err
	}
	quiet, warnings := format.CollectWarnings(partContext)
	stop := errors.New("the first block has been decoded")
	if err := parts[first].Read(quiet, func([]format.Column) error { return stop }); fault.IsTransient(err) {
		return err
	}
	for _, warning := range warnings() {
		if reason, ok := format.CutCorrection(warning); ok {
			format.NoteCorrection(ctx, reason)
		}
	}
	return nil
}
