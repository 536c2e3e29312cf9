package loop

import (
	"context"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/internal/gpupanic"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// evalBatchSize is the per-rank batch size for evaluation, unless Run.Test is a pipeline.
const testBatch = 250

// evaluate scores the model on Run.Test, and stores the sum over all ranks in t.result. A stop request cancels it
// immediately, because a resumed run repeats the evaluation.
func (t *training) evaluate(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopped := fmt.Errorf("%w after update %d", ErrStopped, t.ddp.Steps())
	watching.Go(func() {
		select {
		case <-t.Stop:
		case <-t.DDP.Stop:
		case <-ctx.Done():
			return
		}
		cancel(stopped)
	})
	mine, rows, err := t.score(ctx)
	if err != nil {
		return fmt.Errorf("evaluation: %w", err)
	}
	sum, err := mine.Sum(ctx, t.group)
	if err == nil && isEmpty(sum) { // the model did not count rows on any rank, so use our count
		mine.Rows = rows
		sum, err = mine.Sum(ctx, t.group)
	}
	if err != nil {
		return err
	}
	if isEmpty(sum) {
		return fmt.Errorf("evaluation: no rows to evaluate: "+
			"all %d samples in Run.Test were dropped while loading; check any filters", t.Test.Len())
	}
	t.result.Score = sum
	t.tested = t.ddp.Steps()
	return nil
}

// isEmptyScore reports whether no rows have been counted in s.
func isEmpty(s nn.Score) bool { return s.Rows == 0 && s.All().Rows == 0 }

// runFinalEvaluation evaluates the model at the end of a run, unless it was already evaluated after the last update.
// If the run ended mid-epoch, it also records the metric in the latest checkpoint, unless that already has one.
func (t *training) evaluateEnd(ctx context.Context) error {
	if t.Test == nil || t.tested == t.ddp.Steps() {
		return nil
	}
	if err := t.evaluate(ctx); err != nil {
		return err
	}
	if t.at.Step == 0 || t.newest.Metric != nil {
		return nil
	}
	return t.saveResult()
}

// evaluateLocal evaluates the model on this rank's share of Run.Test. It returns the score and the number of rows
// evaluated.
func (t *training) score(ctx context.Context) (score nn.Score, rows int, err error) {
	if t.tests == nil {
		order := sampler.Distributed{Order: sampler.Sequential(t.Test.Len()), Rank: t.group.Rank(), World: t.group.Size(), Tail: sampler.Uneven}
		plan := planOf(t.Test, batch.Plan{Samples: order.Epoch, Size: testBatch})
		t.tests = t.feed(plan, t.Test, withoutPadding)
	}
	for b, err := range t.tests(skipping.WithEachOnce(ctx), 0, 0, 1) {
		if err != nil {
			return score, rows, err
		}
		to := &score
		if b.Rows() == 0 {
			// The model still gets the batch, since it may communicate at each step.
			to = new(nn.Score)
		}
		onGPU := b.Slab == nil && b.Addr != 0
		if err := gpupanic.Catch(onGPU, func() error { return t.Model.Evaluate(ctx, b, to) }); err != nil {
			return score, rows, err
		}
		rows += b.Rows()
	}
	return score, rows, nil
}

// trimPadding returns step without its padding rows. A step that consists only of padding is returned unchanged.
func withoutPadding(step batch.Step) batch.Step {
	rows := step.Rows()
	if rows == 0 || step.Padded == 0 {
		return step
	}
	step.Samples = step.Samples[:rows]
	step.Padded = 0
	for len(step.Groups) > 0 && step.Groups[len(step.Groups)-1] > rows {
		step.Groups = step.Groups[:len(step.Groups)-1]
	}
	return step
}
