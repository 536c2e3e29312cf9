package view

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
)

// This file contains the methods of Reader for sets that contain streams. A stream produces its rows in the background,
// in parallel lanes (sequences of files), so a Reader must wait for the rows.

// InferColumns finds the columns of the streams, and then those of the batches. Call it after NewReader. It is a
// separate step because it may run the user's transforms.
func (r *Reader) InferColumns(ctx context.Context) error {
	err := parallel.For(ctx, len(r.tables), parallel.Requests, func(ctx context.Context, i int) error {
		if s := r.tables[i].stream; s != nil {
			return s.InferColumns(ctx)
		}
		return nil
	})
	if err != nil {
		return err
	}
	// Now find the columns of the batches. r.initColumns fills in these fields, so clear what a failed call may have
	// left.
	r.Columns = nil
	for _, t := range r.tables {
		t.columnMap, t.emptyColumns = nil, nil
	}
	return r.initColumns(ctx)
}

func (t *sourceTable) isOpaque() bool { return t.stream != nil && t.stream.Opaque() }

// Await blocks until the streaming sources have loaded the given samples. It requests all of them before waiting so
// that their files are read in parallel.
func (r *Reader) Await(ctx context.Context, samples []int) error {
	if !r.set.hasStreams {
		return nil
	}
	// When a run resumes with a different dataset or settings, the sampler returns -1 for the samples of earlier steps.
	const unknownSample = -1
	if slices.Contains(samples, unknownSample) {
		return fault.Optionf("pipeline: cannot read a batch from before the run was resumed with a different dataset or settings; " +
			"to read that batch, load a state that was saved before the change")
	}
	if err := r.set.checkRange(samples); err != nil {
		return err
	}
	for _, sample := range samples {
		if leaf, row := r.set.resolveSample(sample); leaf.hasStreams {
			leaf.table.stream.Prefetch(row)
		}
	}
	if err := r.awaitResumeChecks(ctx); err != nil {
		return err
	}
	for _, sample := range samples {
		if leaf, row := r.set.resolveSample(sample); leaf.hasStreams {
			if err := leaf.table.stream.Await(ctx, row); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitResumeChecks blocks until every stream has verified that its data matches the checkpoint being resumed. This
// includes streams that do not contribute to the current batch.
func (r *Reader) awaitResumeChecks(ctx context.Context) error {
	for _, t := range r.tables {
		if t.stream == nil {
			continue
		}
		if err := t.stream.AwaitChangeCheck(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Origin describes the file and row of a sample from a stream. It returns "" for other samples.
func (r *Reader) Origin(sample int) string {
	if leaf, row := r.streamOf(sample); leaf != nil {
		return leaf.table.stream.Origin(row)
	}
	return ""
}

// IsFromStream reports whether sample is a row of a stream.
func (r *Reader) IsFromStream(sample int) bool {
	leaf, _ := r.streamOf(sample)
	return leaf != nil
}

// streamOf returns the stream that sample comes from, and its row in that stream. It returns nil for other samples.
func (r *Reader) streamOf(sample int) (leaf *Set, row int) {
	if r.set.hasStreams && r.set.inRange(sample) {
		if leaf, row := r.set.resolveSample(sample); leaf.hasStreams {
			return leaf, row
		}
	}
	return nil, 0
}

// OpaqueRows returns the row of each sample that is from an opaque stream, and nil for the others.
func (r *Reader) OpaqueRows(ctx context.Context, samples []int) (_ [][]byte, err error) {
	rows := make([][]byte, len(samples))
	if !r.set.hasStreams {
		return rows, nil
	}
	if err := r.Await(ctx, samples); err != nil {
		return nil, err
	}
	for k, sample := range samples {
		if leaf, row := r.set.resolveSample(sample); leaf.hasStreams && leaf.table.isOpaque() {
			if rows[k], err = leaf.table.stream.Bytes(ctx, row); err != nil {
				return nil, err
			}
		}
	}
	return rows, nil
}
