package pipeline

import (
	"context"
	"iter"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/pipeline/internal/view"
)

// This file implements Config.DropBad, which removes unreadable samples from a batch instead of replacing them.
// It uses batch.ReplaceBadFrom with a context from skipping.WithEachOnce, which makes that function drop bad samples.
//
// If all samples of a step are bad, ReplaceBadFrom asks for a padding row, so that the batch is not empty. DropBad
// returns an empty batch instead, because the search for a readable padding row might fail, and would count the
// bad samples of other steps against the limit Options.SkipBad.

// checkDropBad fails if Config.DropBad is set for data that doesn't support it.
func (d *openData) checkDropBad() error {
	var kind string
	switch {
	case !d.cfg.DropBad:
		return nil
	case d.set.HasStreams():
		kind = "a Stream"
	case d.set.Packed():
		kind = "packed rows"
	case d.hasBuckets():
		kind = "buckets"
	default:
		return nil
	}
	return fault.Optionf("pipeline: Config.DropBad is not supported with %s; remove that option, "+
		"or use a Dataset that is not streamed, packed or bucketed", kind)
}

// noSample is a placeholder that is passed to batch.ReplaceBadFrom when it asks for a padding row. readDropping
// recognizes it and reads an empty step instead.
const noSample = -1

// readDropping reads a step without its unreadable samples, and lists them in Batch.Dropped.
func (s *skipper) readDropping(ctx context.Context, step batch.Step, losses *view.Losses) (*batch.Batch, error) {
	// If all samples are bad, ReplaceBadFrom gets a row from paddingRows, and calls readKept with only that row.
	paddingRows := func(_, _ int) iter.Seq[int] { return slices.Values([]int{noSample}) }
	readKept := func(_ context.Context, kept batch.Step) (*batch.Batch, error) {
		allDropped := kept.Padded == 1 && slices.Equal(kept.Samples, []int{noSample})
		if allDropped {
			emptyStep := batch.Step{Epoch: kept.Epoch, Index: kept.Index}
			return s.tryRead(ctx, emptyStep, losses)
		}
		return s.tryRead(ctx, kept, losses)
	}
	causes := map[int]error{} // why each dropped sample could not be read
	report := func(bad *batch.SampleError) error {
		causes[bad.Sample] = s.failures.causeOf(bad)
		return s.failures.addBad(bad) // fails if Options.SkipBad is exceeded
	}
	readWithoutBad := batch.ReplaceBadFrom(readKept, paddingRows, report)
	b, err := readWithoutBad(skipping.WithEachOnce(ctx), step)
	if err != nil {
		return nil, unwrapNotBadSample(err) // errors that must not drop a sample were wrapped to hide them
	}
	for _, sample := range step.Samples[:step.Rows()] { // padding rows are not reported
		if cause, ok := causes[sample]; ok {
			b.Dropped = append(slices.Clip(b.Dropped), &batch.SampleError{Sample: sample, Err: cause})
		}
	}
	return b, nil
}
