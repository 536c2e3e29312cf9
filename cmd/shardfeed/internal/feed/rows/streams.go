package rows

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
)

// Encode returns the payload with the rows of a batch that has the Reader's columns, such as those that a stream
// gives its transform. If defers is set, intact JPEG files may stay undecoded: see DecodePhoto. fileOf names
// the file of a row.
func (r *Reader) Encode(ctx context.Context, rows *batch.Batch, defers bool, fileOf func(row int) string) ([]byte, error) {
	e := encoder{Reader: r, batch: rows, step: rows.Step, epoch: rows.Epoch}
	if defers {
		e.defers = intactPhotos
	}
	e.fileOf = func(string) string { return fileOf(e.k) }
	offsets, err := e.rows(ctx)
	if err != nil {
		return nil, err
	}
	return e.finish(rows.Samples, offsets), nil
}

// withStreams is Rows for data with streams. Rows that a transform has made are pickles already. It encodes
// the other rows, and puts both kinds in the step's order.
func (r *Reader) withStreams(ctx context.Context, step batch.Step, files []string) ([]byte, error) {
	pickles, err := r.ForeignRows(ctx, step.Samples)
	if err != nil {
		return nil, err
	}
	e := encoder{Reader: r, files: files, payload: make([]byte, len(step.Samples))}
	stored := batch.Step{Epoch: step.Epoch, Index: step.Index}
	for i, sample := range step.Samples {
		if pickles[i] == nil {
			stored.Samples = append(stored.Samples, sample)
		}
	}
	var ends []int
	if len(stored.Samples) > 0 {
		if ends, err = e.read(ctx, stored); err != nil {
			return nil, err
		}
	}

	var all pickle
	samples, offsets, k := make([]int, len(pickles)), make([]int, 1, len(pickles)+1), 0
	for i, row := range pickles {
		if row != nil {
			samples[i] = step.Samples[i]
			e.payload[i] = 1
		} else {
			samples[i] = e.step.Samples[k]
			row = e.pickle[ends[k]:ends[k+1]]
			k++
		}
		all = append(all, row...)
		offsets = append(offsets, len(all))
	}
	e.pickle = all
	return e.finish(samples, offsets), nil
}
