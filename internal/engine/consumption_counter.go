package engine

import (
	"context"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/engine/tally"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// consumptionCounter counts the rows and tokens that a pipeline with streams delivers, for [Consumed].
//
// Not every prefetched batch reaches the training loop, so counting has two phases. The count method records a
// batch's counts when it is read, and trackDelivery marks the batch when the training loop receives it. From these
// two, tally.History computes the totals. consumption_counter_resume.go restores the totals from a cursor.
//
// A step is one batch of this rank, so with gradient accumulation, an optimizer step consists of several.
type consumptionCounter struct {
	history *tally.History
	data    *openedDataset
	steps   stepFinder // finds the samples that the plan has in a step

	// The counts in a cursor can lag behind its position (see tally.RankCounts.Since). After resuming from such a
	// cursor, backlog contains the steps in between, until countBacklog has counted them. Otherwise it is nil.
	backlog   atomic.Pointer[stepRange]
	backlogMu sync.Mutex // held while the backlog is counted
}

// stepRange is the steps from start up to, but not including, end.
type stepRange struct{ start, end tally.Position }

// newConsumptionCounter returns a counter for the rows and tokens that the training loop consumes while reading data
// according to p.
func newConsumptionCounter(data *openedDataset, p *samplingPlan) *consumptionCounter {
	const pythonSteps = 256                    // steps that Python's workers may hold
	accumulation := max(1, p.splitter.Batches) // steps per optimizer step
	// taken returns the number of rows drawn from each source before a position.
	taken := func(at tally.Position) []int {
		optimizerStep := intmath.CeilDiv(at.Step, accumulation) // one that has begun counts in full
		return p.stream.rank.Taken(at.Epoch, optimizerStep)
	}
	history := tally.New(tally.Plan{
		Steps:        p.steps,
		Accumulation: accumulation,
		RowsBefore:   taken,
		Ahead:        2*data.cfg.Prefetch + pythonSteps, // the most steps that are read but not yet delivered
	})
	c := &consumptionCounter{history: history, data: data, steps: stepFinder{plan: p}}
	// c.steps reuses the steps that the loader has computed. The loader also reads p, until a resume replaces its plan.
	c.steps.loaderPlan.Store(p)
	return c
}

// recordIfPlanned records the row and token counts of a step, provided that its position and samples match the
// sampling plan. Other steps, such as those in which samples were replaced, are ignored.
func (c *consumptionCounter) recordIfPlanned(ctx context.Context, step batch.Step) error {
	stepsPerEpoch := c.history.Steps
	isInPlan := c.data.isValidEpoch(step.Epoch) && 0 <= step.Index && step.Index < stepsPerEpoch
	if !isInPlan {
		return nil
	}
	if err := c.countBacklog(ctx); err != nil {
		return err
	}
	planned := c.steps.find(tally.Position{Epoch: step.Epoch, Step: step.Index})
	if !slices.Equal(planned.Samples, step.Samples) {
		return nil
	}
	return c.record(ctx, planned)
}

// countBacklog counts the rows and tokens of any steps that were consumed before the checkpoint was saved, but are
// missing from its totals. This is cheap, because a resumed stream has to regenerate those rows anyway.
func (c *consumptionCounter) countBacklog(ctx context.Context) error {
	if c.backlog.Load() == nil {
		return nil
	}
	c.backlogMu.Lock()
	defer c.backlogMu.Unlock()
	backlog := c.backlog.Load()
	if backlog == nil { // another goroutine has counted it in the meantime
		return nil
	}
	for at := backlog.start; at.Before(backlog.end); at = c.history.After(at) {
		if err := c.record(ctx, c.steps.find(at)); err != nil {
			return err
		}
	}
	c.backlog.CompareAndSwap(backlog, nil) // keeps a new backlog, if a resume has stored one meanwhile
	return nil
}

// record adds the row and token counts of step to c.history. With sequence packing, it blocks until the step's rows
// have been packed.
func (c *consumptionCounter) record(ctx context.Context, step batch.Step) error {
	// If the run has resumed with different settings, the plan no longer knows the samples of earlier steps.
	const unknownSample = -1
	if slices.Contains(step.Samples, unknownSample) {
		return nil
	}
	if c.data.set.Packed() {
		if err := c.data.reader.Await(ctx, step.Samples); err != nil {
			return err
		}
	}
	counts, err := c.countBySource(ctx, step)
	if err == nil {
		c.history.Record(tally.Position{Epoch: step.Epoch, Step: step.Index}, counts)
	}
	return err
}

// countBySource returns the number of rows, tokens and padding tokens that each source contributes to step.
func (c *consumptionCounter) countBySource(ctx context.Context, step batch.Step) (tally.Counts, error) {
	run := c.steps.plan.stream
	counts := make(tally.Counts, len(run.Sources))
	// With a single unpacked source, there is no need to look at the samples.
	if len(run.Components) == 1 && !c.data.set.Packed() {
		counts[run.Components[0].ID].Rows = step.Rows()
		return counts, nil
	}
	for _, sample := range step.Samples[:step.Rows()] { // padding rows do not count
		component, tokens, padding, err := c.data.set.TokenCounts(ctx, sample)
		if err != nil {
			return nil, err
		}
		count := &counts[run.Components[component].ID] // converts an index in the current mixture to a source ID
		count.Rows++
		count.Tokens += tokens
		count.Padding += padding
	}
	return counts, nil
}

// trackDelivery returns an iterator that yields the same batches, and marks each one as delivered to the training
// loop.
func (c *consumptionCounter) trackDelivery(batches iter.Seq2[*batch.Batch, error]) iter.Seq2[*batch.Batch, error] {
	return func(yield func(*batch.Batch, error) bool) {
		for b, err := range batches {
			if err == nil {
				at := c.history.Position(b.Epoch, b.Index)
				c.history.MarkDelivered(at)
				b.Traits.Delivery = &traits.Delivery{Undo: func() { c.history.Undeliver(at) }}
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// encodeCounts returns this rank's cumulative row and token counts up to and including step, encoded for storage in a
// checkpoint.
func (c *consumptionCounter) encodeCounts(step batch.Step) string {
	own := tally.RankCounts{Rank: c.data.cfg.Rank, World: max(1, c.data.cfg.World)}
	own.Counts = c.history.At(c.history.Position(step.Epoch, step.Index+1))
	return own.String()
}
