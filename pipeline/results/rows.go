package results

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file makes sure that the ranks of a job together read each row exactly once.

var errReplacesRows = errors.New("the pipeline replaces bad rows with other rows, whose results would be written twice; " +
	"set Config.DropBad together with Options.SkipBad")

// checkPipeline returns an error unless the ranks of group together read each row of data exactly once.
func checkPipeline(data *engine.Pipeline, group Group) error {
	cfg := data.Config()
	world := max(1, cfg.World)
	switch {
	case cfg.Rank != group.Rank() || world != group.Size():
		return fmt.Errorf("the pipeline reads for rank %d of %d, but this is rank %d of %d in the job; "+
			"set results.Config.Group, and pass its rank and size to the pipeline", cfg.Rank, world, group.Rank(), group.Size())
	case data.HasStreams():
		return fault.Optionf("a Stream is not supported; open the data with pipeline.Files")
	case cfg.DropLast || cfg.Tail == sampler.Drop:
		return fault.Optionf("the pipeline may omit the last rows; remove Config.DropLast, and don't set Config.Tail to sampler.Drop")
	case cfg.SkipBad > 0 && !cfg.DropBad:
		return errReplacesRows
	case cfg.AllowChanges: // a finished job would ignore appended rows
		return fault.Optionf("the input of a job must not change; remove Config.AllowChanges")
	case !data.ReadsEachRowOnce():
		return fault.Optionf("the pipeline's sampling order repeats or omits rows; " +
			"use pipeline.Concat instead of Mix, and remove Dataset.Weighted and Config.Sampler")
	}
	return nil
}

// readWithoutPadding yields the batches of the first epoch from firstStep on. The padding rows are removed before
// they are read, because a Transform may reorder the rows in a way that makes them impossible to find afterwards.
func readWithoutPadding(ctx context.Context, data *engine.Pipeline, firstStep int) iter.Seq2[*batch.Batch, error] {
	if !hasPadding(data) {
		return data.Epoch(ctx, 0, firstStep)
	}
	return func(yield func(*batch.Batch, error) bool) {
		batches := loader.New(unpaddedPlan{data.Plan()}, data.Read, data.LoaderConfig())
		defer func() { data.AddStats(batches.Stats()) }()
		batches.Epoch(ctx, 0, firstStep)(yield)
	}
}

// hasPadding reports whether this rank's first epoch contains padding rows, which are always at its end.
func hasPadding(data *engine.Pipeline) bool {
	for last := range data.Plan().Epoch(0, data.Steps()-1) {
		return last.Padded > 0
	}
	return false
}

// unpaddedPlan removes the padding rows from the steps of a plan, and stops at a step that is only padding.
type unpaddedPlan struct{ padded loader.Plan }

func (p unpaddedPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for step := range p.padded.Epoch(epoch, skip) {
			step.Samples, step.Padded = step.Samples[:step.Rows()], 0
			if len(step.Samples) == 0 || !yield(step) {
				return
			}
		}
	}
}
