package engine_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// planOnlyData is a dataset with the given number of rows, for tests that inspect only the plan. Its Read method
// always fails.
type planOnlyData int

func (n planOnlyData) Len() int { return int(n) }

func (planOnlyData) Read(context.Context, batch.Step) (*batch.Batch, error) {
	return nil, context.Canceled
}

// openRanks returns one pipeline per rank. shape contains the world size, the batch size and the number of gradient
// accumulation steps.
func openRanks(t *testing.T, rows int, cfg engine.Config, shape [3]int) (all []*engine.Pipeline) {
	t.Helper()
	cfg.World, cfg.BatchSize, cfg.Accumulation = shape[0], shape[1], shape[2]
	for cfg.Rank = range cfg.World {
		p, err := engine.New(planOnlyData(rows), cfg)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

// optimizerSteps returns the sorted samples of each optimizer step of epoch 1, without padding.
func optimizerSteps(t *testing.T, ranks []*engine.Pipeline, size, accumulation int) (steps [][]int) {
	t.Helper()
	for _, p := range ranks {
		batches := 0
		for step := range p.Plan().Epoch(1, 0) {
			if step.Index != batches || len(step.Samples) == 0 || len(step.Samples) > size {
				t.Fatalf("batch %d = %+v, want a matching Index and 1 to %d samples", batches, step, size)
			}
			number := batches / accumulation
			if number == len(steps) {
				steps = append(steps, nil)
			}
			steps[number] = append(steps[number], step.Samples[:step.Rows()]...)
			slices.Sort(steps[number])
			batches++
		}
		if batches != p.Steps() || accumulation > 1 && batches != ranks[0].Steps() {
			t.Fatalf("a rank planned %d batches, want Steps() = %d (rank 0 has %d)", batches, p.Steps(), ranks[0].Steps())
		}
	}
	return steps
}

func TestAccumulationMatchesOneLargeBatch(t *testing.T) {
	isSelected := long.OneIn(t, 20)
	for rows := range 38 {
		for _, order := range []string{"shuffled", "torch", "streaming"} {
			for _, tail := range []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven} {
				for _, dropLast := range []bool{false, true} {
					for _, shape := range [][3]int{{2, 2, 3}, {3, 2, 2}, {1, 2, 6}, {4, 1, 3}} {
						if !isSelected() {
							continue
						}
						cfg := engine.Config{Order: order, Tail: tail, DropLast: dropLast}
						size := shape[1] * shape[2]
						want := optimizerSteps(t, openRanks(t, rows, cfg, [3]int{shape[0], size, 1}), size, 1)
						got := optimizerSteps(t, openRanks(t, rows, cfg, shape), shape[1], shape[2])
						if !slices.EqualFunc(got, want, slices.Equal) {
							t.Fatalf("%d rows, %s, %v, DropLast %t, shape %v: got %v, want %v", rows, order, tail, dropLast, shape, got, want)
						}
					}
				}
			}
		}
	}
}

func TestResumeWithGradientAccumulation(t *testing.T) {
	const rows = 41 // three optimizer steps of 12, and one of 5
	for _, c := range []struct {
		from, to [3]int
		done     int
		want     string
	}{
		{[3]int{2, 2, 3}, [3]int{3, 2, 2}, 6, "epoch 0, skip 4"},
		{[3]int{2, 2, 3}, [3]int{1, 12, 1}, 6, "epoch 0, skip 2"},
		{[3]int{1, 12, 1}, [3]int{2, 2, 3}, 2, "epoch 0, skip 6"},
		{[3]int{2, 2, 1}, [3]int{2, 2, 3}, 6, "epoch 0, skip 6"},
		{[3]int{2, 2, 3}, [3]int{2, 2, 3}, 7, "epoch 0, skip 7"},
		{[3]int{2, 2, 3}, [3]int{2, 2, 3}, 10, "epoch 0, skip 10"},
		{[3]int{2, 2, 3}, [3]int{1, 2, 6}, 11, "epoch 1, skip 0"},
		{[3]int{2, 2, 3}, [3]int{1, 4, 3}, 7, "after batch 6 or 9"},
		{[3]int{2, 2, 3}, [3]int{2, 4, 3}, 7, "after batch 6 or 9"},
		{[3]int{2, 2, 3}, [3]int{1, 12, 1}, 10, "after batch 9 or 11"},
	} {
		saved := openRanks(t, rows, engine.Config{}, c.from)[0].Cursor(batch.Step{Index: c.done - 1})
		epoch, skip, err := openRanks(t, rows, engine.Config{}, c.to)[0].Resume(saved)
		got := fmt.Sprintf("epoch %d, skip %d", epoch, skip)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%v after %d batches, as %v: got %q, want %q", c.from, c.done, c.to, got, c.want)
		}
	}
}

// The accumulation settings must come before the first " over " in a cursor's Order. Otherwise, earlier releases
// would overlook them, because they ignore the order's name if the first " over " is followed by a run state.
func TestCursorOrderStartsWithAccumulation(t *testing.T) {
	plain := openRanks(t, 41, engine.Config{Order: engine.StreamingAuto}, [3]int{2, 6, 1})[0].Cursor(batch.Step{})
	got := openRanks(t, 41, engine.Config{Order: engine.StreamingAuto}, [3]int{2, 2, 3})[0].Cursor(batch.Step{})
	if want := "accumulation/1(batches=3 ranks=2 epoch=11) over " + plain.Order; got.Order != want {
		t.Errorf("the order is %q, want %q", got.Order, want)
	}
}

func TestAccumulationRejectsInvalidConfigOrCursor(t *testing.T) {
	own := func([]int) (sampler.Order, error) { return sampler.Sequential(9), nil }
	for want, cfg := range map[string]engine.Config{
		"invalid Config.Accumulation -1": {Accumulation: -1},
		"with Config.Sampler":            {Accumulation: 2, Sampler: own},
		"too small for 3 gradient":       {Accumulation: 3, World: 2, GlobalBatch: 5},
	} {
		if _, err := engine.New(planOnlyData(9), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	p := openRanks(t, 9, engine.Config{}, [3]int{1, 2, 3})[0]
	for _, c := range [][3]string{{"/1(b", "/2(b", "newer version"}, {"batches=3", "batches=0", "corrupt"}, {"ranks", "rank", "corrupt"}} {
		saved := p.Cursor(batch.Step{})
		saved.Order = strings.Replace(saved.Order, c[0], c[1], 1)
		if _, _, err := p.Resume(saved); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: got %v, want %q", saved.Order, err, c[2])
		}
	}
}

// Resuming with new mixture weights fails in the middle of an optimizer step, because the step's first batches were
// sampled with the old weights. It succeeds at the end of the step.
func TestWeightsCannotChangeWithinOptimizerStep(t *testing.T) {
	web, code := newSourceDir(t, "web", 0, 50), newSourceDir(t, "code", 1, 50)
	cfg := engine.Config{BatchSize: 2, Accumulation: 3, AllowChanges: true}
	before := openDataset(t, mixNamed(48, web.withWeight(1), code.withWeight(1)), cfg)
	after := openDataset(t, mixNamed(48, web.withWeight(5), code.withWeight(1)), cfg)
	_, _, err := after.Resume(before.Cursor(batch.Step{Index: 3}))
	checkErrorContains(t, err, "Config.AllowChanges applies only between optimizer steps", "after batch 3 or 6")
	if _, skip, err := after.Resume(before.Cursor(batch.Step{Index: 5})); err != nil || skip != 6 {
		t.Errorf("Resume at the end of the optimizer step = skip %d, %v; want 6, nil", skip, err)
	}
}
