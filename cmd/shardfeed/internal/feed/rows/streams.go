package rows

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Encode encodes an existing batch, such as the input of a stream's transform, as a payload. The batch must have the
// Reader's columns. late is nil, or contains each row's values in further columns (see late.go). If deferJPEGs is true,
// valid JPEG files may be left undecoded: see DecodeDeferredJPEG. fileOf returns the name of the file that a row came
// from.
func (r *Reader) Encode(
	ctx context.Context,
	rows *batch.Batch,
	late [][]storage.LateValue,
	deferJPEGs bool,
	fileOf func(row int) string,
) ([]byte, error) {
	e := encoder{Reader: r, batch: rows, step: rows.Step, epoch: rows.Epoch}
	if err := e.addLateColumns(late); err != nil {
		return nil, err
	}
	if deferJPEGs {
		e.deferMode = deferValidated
	}
	e.fileOf = func(string) string { return fileOf(e.rowIndex) }
	offsets, err := e.writeRows(ctx)
	if err != nil {
		return nil, err
	}
	return e.finish(rows.Samples, offsets), nil
}

// readStreamRows implements Rows for datasets that contain streams. Rows produced by a Python transform are already
// pickled, so it encodes only the remaining rows, and merges both kinds in the order of step.Samples.
func (r *Reader) readStreamRows(ctx context.Context, step batch.Step, external *skipping.Sampler, undecodedColumns []string) ([]byte, error) {
	pickles, err := r.ForeignRows(ctx, step.Samples)
	if err != nil {
		return nil, err
	}
	e := encoder{Reader: r, undecodedColumns: undecodedColumns, attachments: make([]byte, len(step.Samples))}
	stored := batch.Step{Epoch: step.Epoch, Index: step.Index}
	for i, sample := range step.Samples {
		if pickles[i] == nil {
			stored.Samples = append(stored.Samples, sample)
		}
	}
	var ends []int
	if len(stored.Samples) > 0 {
		if ends, err = e.readAndEncode(ctx, stored, external); err != nil {
			return nil, err
		}
	}

	var all pickle
	samples, offsets, k := make([]int, len(pickles)), make([]int, 1, len(pickles)+1), 0
	for i, row := range pickles {
		if row != nil {
			samples[i] = step.Samples[i]
			e.attachments[i] = 1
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
