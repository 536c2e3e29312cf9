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

// testBatch is the batch size of the evaluation on each rank.
const testBatch = 250

// evaluate computes the score of the model on Test. It ends at once if the run is
// told to stop, since a resumed run does it again.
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
	if err == nil && isEmpty(sum) { // the model has counted on no rank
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

// isEmpty reports whether a score counts no rows.
func isEmpty(s nn.Score) bool { return s.Rows == 0 && s.All().Rows == 0 }

// evaluateEnd evaluates the model at the end of a run, unless its last epoch just
// did. Within an epoch, it adds the metric to a checkpoint that has none.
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

// score evaluates this rank's share of Test, and counts its rows.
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

// withoutPadding removes the padding from a step, unless it has nothing else.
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
