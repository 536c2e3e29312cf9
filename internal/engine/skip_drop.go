package engine

import (
	"context"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
)

// This file implements Config.DropBad, which removes unreadable samples from a batch instead of replacing them.

// checkDropBad returns an error if Config.DropBad is set for a streamed or packed dataset, neither of which supports
// it, or if no row may be dropped.
func (d *openedDataset) checkDropBad() error {
	var kind string
	switch {
	case !d.cfg.DropBad:
		return nil
	case !d.maySkip():
		return fault.Optionf("pipeline: Config.DropBad is set, but Options.SkipBad is %d; "+
			"set Options.SkipBad to the number of rows that may be dropped", d.cfg.SkipBad)
	case d.set.HasStreams():
		kind = "a Stream"
	case d.set.Packed():
		kind = "packed rows"
	default:
		return nil
	}
	return fault.Optionf("pipeline: Config.DropBad is not supported with %s; remove that option, "+
		"or use a Dataset that is not streamed or packed", kind)
}

// readDroppingBadSamples loads the batch for step, omitting unreadable samples and listing them in Batch.Dropped. If
// all samples are unreadable, the batch is empty.
func (s *skippingReader) readDroppingBadSamples(ctx context.Context, step batch.Step, lostShards *view.LostFiles) (*batch.Batch, error) {
	causes := map[int]error{} // why each dropped sample could not be read
	report := func(bad *batch.SampleError) error {
		causes[bad.Sample] = s.failures.rootCause(bad)
		return s.failures.addBadSample(bad) // fails if Options.SkipBad is exceeded
	}

	// With dropMode, batch.ReplaceBadFrom drops each bad sample instead of replacing it, and reads the rest again.
	dropMode := skipping.WithEachOnce(ctx)

	// If that leaves no samples, ReplaceBadFrom pads the step with one row. Give it a placeholder, which is never read.
	// A search for a real row might fail, and would count the bad samples of other steps against Options.SkipBad.
	const placeholder = -1
	onlyPlaceholder := func(_, _ int) iter.Seq[int] { return slices.Values([]int{placeholder}) }
	readKept := func(_ context.Context, kept batch.Step) (*batch.Batch, error) {
		allDropped := kept.Padded == 1 && slices.Equal(kept.Samples, []int{placeholder})
		if allDropped {
			emptyStep := batch.Step{Epoch: kept.Epoch, Index: kept.Index}
			return s.tryRead(ctx, emptyStep, lostShards)
		}
		return s.tryRead(ctx, kept, lostShards)
	}

	readWithoutBad := batch.ReplaceBadFrom(readKept, onlyPlaceholder, report)
	b, err := readWithoutBad(dropMode, step)
	if err != nil {
		return nil, unwrapUnskippable(err) // errors that must not drop a sample were wrapped to hide them
	}
	for _, sample := range step.Samples[:step.Rows()] { // padding rows are not reported
		if cause, ok := causes[sample]; ok {
			b.Dropped = append(slices.Clip(b.Dropped), &batch.SampleError{Sample: sample, Err: cause})
		}
	}
	return b, nil
}
