package loop

import (
	"context"
	"fmt"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/internal/gpupanic"
	"github.com/shardfeed/shardfeed/trainer/internal/hostloss"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// evalBatchSize is the per-rank batch size for evaluation, unless Run.Test is a pipeline.
const evalBatchSize = 250

// evaluate scores the model on Run.Test, and stores the sum over all ranks in t.result. A stop request cancels it
// immediately, because a resumed run repeats the evaluation.
func (t *training) evaluate(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopErr := fmt.Errorf("%w after update %d", ErrStopped, t.ddp.Steps())
	watcher.Go(func() {
		select {
		case <-t.Stop:
		case <-t.DDP.Stop:
		case <-ctx.Done():
			return
		}
		cancel(stopErr)
	})
	localScore, rows, err := t.evaluateLocal(ctx)
	if err != nil {
		return fmt.Errorf("evaluation: %w", err)
	}
	if err := t.checkClassConflicts(ctx); err != nil {
		return err
	}
	sum, err := localScore.Sum(ctx, t.group)
	if err == nil && isEmptyScore(sum) { // the model did not count rows on any rank, so use our count
		localScore.Rows = rows
		sum, err = localScore.Sum(ctx, t.group)
	}
	if err != nil {
		return err
	}
	if isEmptyScore(sum) {
		return fmt.Errorf("evaluation: no rows to evaluate: "+
			"all %d samples in Run.Test were dropped while loading; check any filters", t.Test.Len())
	}
	t.result.Score = sum
	t.lastEvalUpdate = t.ddp.Steps()
	return nil
}

// isEmptyScore reports whether no rows have been counted in s.
func isEmptyScore(s nn.Score) bool { return s.Rows == 0 && s.All().Rows == 0 }

// runFinalEvaluation evaluates the model at the end of a run, unless it was already evaluated after the last update.
// If the run ended mid-epoch, it also records the metric in the latest checkpoint, unless that already has one.
func (t *training) runFinalEvaluation(ctx context.Context) error {
	if t.Test == nil || t.lastEvalUpdate == t.ddp.Steps() {
		return nil
	}
	if err := t.evaluate(ctx); err != nil {
		return err
	}
	if t.position.Step == 0 || t.latest.Metric != nil {
		return nil
	}
	return t.saveResult()
}

// evaluateLocal evaluates the model on this rank's share of Run.Test. It returns the score and the number of rows
// evaluated.
func (t *training) evaluateLocal(ctx context.Context) (score nn.Score, rows int, err error) {
	if t.testBatches == nil {
		order := sampler.Distributed{Order: sampler.Sequential(t.Test.Len()), Rank: t.group.Rank(), World: t.group.Size(), Tail: sampler.Uneven}
		plan := planOrDefault(t.Test, batch.Plan{Samples: order.Epoch, Size: evalBatchSize})
		t.testBatches = t.newBatchSource(plan, t.Test, t.watchClassConflicts(t.newFetchFunc(t.Test, hostloss.TrimPadding)))
	}
	for b, err := range t.testBatches(skipping.WithEachOnce(ctx), 0, 0, 1) {
		if err != nil {
			return score, rows, err
		}
		dst := &score
		if b.Rows() == 0 {
			// The model still gets the batch, since it may communicate at each step.
			dst = new(nn.Score)
		}
		onGPU := b.Slab == nil && b.Addr != 0
		if err := gpupanic.Catch(onGPU, func() error { return t.Model.Evaluate(ctx, b, dst) }); err != nil {
			return score, rows, err
		}
		rows += b.Rows()
	}
	return score, rows, nil
}
