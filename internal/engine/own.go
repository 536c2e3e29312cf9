package engine

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// Data implements pipeline.Data.
type Data interface {
	Len() int
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Own implements pipeline.Own.
func Own(name string, data Data) Dataset {
	rows, identity := data.Len(), view.CustomIdentity(data)
	return Dataset{open: func(common openOptions, use view.ReadMode) (*view.Set, error) {
		return view.OpenCustom(name, data, identity, rows, common.scope.Hooks(common.Options), use, common.readLimit)
	}}
}

// customData wraps a user-defined dataset, and sets the epoch, index and padding of each batch that it returns.
type customData struct {
	Data
	cfg Config
}

// Read calls the program's Read, and takes ownership of its batch.
func (d customData) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	stepCopy := step
	stepCopy.Samples = slices.Clone(step.Samples) // Read may change them in place
	b, err := d.Data.Read(ctx, stepCopy)
	if err != nil {
		return nil, err
	}
	return d.cfg.adoptBatch(b, step, "Data.Read")
}
