package pipeline

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Origins returns where the documents of some samples are stored, with or without Config.Origins:
// see batch.Batch.Origins. The samples are those of a batch. For a stream, those of an earlier batch
// may have to be read and transformed again.
func (p *Pipeline) Origins(ctx context.Context, samples []int) ([][]batch.Origin, error) {
	if err := p.reader.Await(ctx, samples); err != nil {
		return nil, err
	}
	return p.reader.Origins(ctx, samples)
}

// setOrigins gives a batch its origins, unless the program's Data has done so. The batch was read for
// these samples.
func (p *Pipeline) setOrigins(ctx context.Context, b *batch.Batch, samples []int) error {
	if b.Origins != nil {
		return nil
	}
	origins, err := p.reader.Origins(ctx, samples)
	if err != nil {
		return err
	}
	if slices.Equal(b.Samples, samples) {
		b.Origins = origins
	} else { // the program's Data has dropped or moved rows
		inheritMetadata(b, rowMetadata{Origins: origins}, samples)
	}
	return nil
}

// SetInputs says which rows the result of the transform is made of: its row k comes from row
// inputs[k] of r, or from an unknown one if that is -1. It serves batch.Batch.Origins, and changes no
// row. Without it, each row of the result has all rows of r as its batch.Origin.Candidates.
func (r Rows) SetInputs(inputs []int) { r.chunk.SetInputs(inputs) }
