package engine

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/images/imagekind"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// hasOneChannel reports whether the first images of a column are all grayscale or palette images. It decides whether a
// column that is named like a mask is decoded as labels, which must be known before the first batch. Every rank reads
// the same rows, so all get the same answer.
func (p *Pipeline) hasOneChannel(ctx context.Context, column string) (bool, error) {
	// Config.Alloc may not be ready for use, and is meant for the batches of the training loop.
	defer func(original batch.Allocator) { p.tableAlloc.Allocator = original }(p.tableAlloc.Allocator)
	p.tableAlloc.Allocator = batch.Heap

	const inspectedRows = 8
	for _, t := range p.set.Tables() {
		if !slices.ContainsFunc(t.Columns(), func(c storage.Column) bool { return c.Name == column && c.Kind == "image" }) {
			continue
		}
		found := false
		for row := range min(t.Len(), inspectedRows) {
			b, err := t.Read(ctx, batch.Step{Samples: []int{row}})
			if fault.IsTransient(err) {
				return false, err
			} else if err != nil { // a bad row is reported or skipped when a batch needs it
				continue
			}
			file := b.Column(column).Row(0).Data
			if p.cfg.Whole {
				_, file, _, _ = value.Next(file) // a malformed value has no body
			}
			isReadable, oneChannel := imagekind.IsReadable(file), imagekind.HasOneChannel(file)
			b.Release()
			if isReadable && !oneChannel {
				return false, nil
			}
			found = found || oneChannel
		}
		if found {
			return true, nil
		}
	}
	return false, nil
}
