package trainer_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// runOnRanks creates a linearModel on each rank, applies change to it if change is not nil, wraps it in a DDP, and
// calls f. It checks that all ranks end with the same parameter values, and returns those values.
func runOnRanks(t *testing.T, ranks int, cfg trainer.Config, change func(rank int, m *linearModel), f func(ctx context.Context, d *ddp, g *local.Group) error) []float32 {
	t.Helper()
	all := make([][]float32, ranks)
	err := local.Spawn(t.Context(), ranks, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		if change != nil {
			change(g.Rank(), m)
		}
		d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, cfg)
		if err != nil {
			return err
		}
		if err := f(ctx, d, g); err != nil {
			return err
		}
		for _, p := range m.params {
			all[g.Rank()] = append(all[g.Rank()], p.Value.Host...)
		}
		return nil
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	for rank, values := range all {
		if !slices.Equal(values, all[0]) {
			t.Fatalf("rank %d has the values %v, rank 0 %v", rank, values, all[0])
		}
	}
	return all[0]
}

func checkClose(t *testing.T, label string, got, want []float32) {
	t.Helper()
	for i := range want {
		if d := math.Abs(float64(got[i] - want[i])); !(d <= 1e-5*math.Abs(float64(want[i]))) {
			t.Errorf("%s: value %d is %v, want %v", label, i, got[i], want[i])
		}
	}
}

// Splitting a global batch across ranks and gradient accumulation steps produces the same update and loss as
// processing it all at once.
func TestGradientAccumulationMatchesFullBatch(t *testing.T) {
	const updates = 20
	want, losses := trainWithSplits(t, updates, [][]int{{0, 12}})
	for name, cuts := range map[string][2][]int{ // each rank's micro-batch boundaries within the 12 rows
		"equal":         {{0, 2, 4, 6}, {6, 8, 10, 12}},
		"uneven":        {{0, 1, 1, 5}, {5, 11, 12, 12}},
		"one rank only": {{0, 0, 0, 0}, {0, 4, 9, 12}},
	} {
		for _, global := range []int{0, 12, 100} {
			for _, byHand := range []bool{false, true} {
				cfg := trainer.Config{Seed: 7, Accumulate: 3, GlobalBatch: global}
				if byHand {
					cfg.Accumulate = 0
				}
				got := runOnRanks(t, 2, cfg, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
					for k := range updates {
						var loss float64
						var err error
						for micro := range 3 {
							step := d.Step
							if byHand && micro < 2 {
								step = d.NoSync
							}
							at := cuts[g.Rank()]
							if loss, err = step(ctx, globalBatch(k).sliceAndPad(at[micro], at[micro+1], micro)); err != nil {
								return err
							}
							if want := (micro + 1) % 3; d.Pending() != want {
								return fmt.Errorf("%d steps pending, want %d", d.Pending(), want)
							}
						}
						if math.Abs(loss-losses[k]) > 1e-5*losses[k] || d.Steps() != k+1 {
							return fmt.Errorf("update %d (%d counted) has the loss %v, want %v", k, d.Steps(), loss, losses[k])
						}
					}
					return nil
				})
				checkClose(t, fmt.Sprintf("%s, global batch %d, by hand %v", name, global, byHand), got, want[:4])
			}
		}
	}
}

// Flush performs an optimizer update with the gradients accumulated so far, as needed at the end of an epoch. It does
// nothing if no steps are pending.
func TestFlushAppliesAccumulatedGradients(t *testing.T) {
	want := runOnRanks(t, 2, trainer.Config{}, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
		_, err := d.Step(ctx, globalBatch(1).sliceAndPad(6*g.Rank(), 6*g.Rank()+6, 0))
		return err
	})
	got := runOnRanks(t, 2, trainer.Config{Accumulate: 5}, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
		if loss, err := d.Flush(ctx); loss != 0 || err != nil || d.Steps() != 0 {
			return fmt.Errorf("Flush of nothing: loss %v, %v, %d updates", loss, err, d.Steps())
		}
		for half := range 2 {
			at := 6*g.Rank() + 3*half
			if _, err := d.Step(ctx, globalBatch(1).sliceAndPad(at, at+3, 0)); err != nil {
				return err
			}
		}
		if _, err := d.Flush(ctx); err != nil || d.Steps() != 1 || d.Pending() != 0 {
			return fmt.Errorf("Flush: %v, %d updates, %d pending", err, d.Steps(), d.Pending())
		}
		return nil
	})
	checkClose(t, "flushed", got, want)
}

// A step that only accumulates gradients doesn't communicate with other ranks.
func TestAccumulationStepDoesNotCommunicate(t *testing.T) {
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		d, err := newDDP(ctx, g, trainer.Config{Accumulate: 3})
		if err != nil || g.Rank() == 1 {
			return errors.Join(err, trainer.Barrier(ctx, g))
		}
		for range 2 { // rank 1 never calls Step
			if _, err := d.Step(ctx, globalBatch(0)); err != nil {
				return err
			}
		}
		return trainer.Barrier(ctx, g)
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

// reportAllExcept returns a linearModel hook that reports every gradient as ready, except those of the parameters
// whose indices are in omitted.
func reportAllExcept(omitted ...int) func(ready func(int)) error {
	return func(ready func(int)) error {
		for i := 2; i >= 0; i-- {
			if !slices.Contains(omitted, i) {
				ready(i)
			}
		}
		return nil
	}
}

// If any rank produces no gradient for a parameter, every rank returns an error that names the parameter.
func TestUnusedParametersAreReported(t *testing.T) {
	errs := make([]error, 2)
	_ = local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		if g.Rank() == 1 {
			m.reportGradients = reportAllExcept(0, 2)
		}
		d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{})
		if err != nil {
			return err
		}
		_, errs[g.Rank()] = d.Step(ctx, globalBatch(0))
		return errs[g.Rank()]
	}).Wait()
	for rank, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "step 0 produced no gradient for first.weight, bias") || rank == 0 && !strings.Contains(err.Error(), "rank 1") {
			t.Errorf("rank %d: got %v, want an error that names rank 1's unused parameters", rank, err)
		}
	}
}

// With FindUnused, a rank contributes a zero gradient for a parameter that it doesn't use. A parameter that no rank
// uses is not updated, even by momentum.
func TestFindUnused(t *testing.T) {
	cfg := trainer.Config{Seed: 7, FindUnused: true, FirstBucket: 4, Bucket: 4}
	steps := func(out [2][][]int) []float32 {
		return runOnRanks(t, 2, cfg, func(rank int, m *linearModel) {
			calls := 0
			m.reportGradients = func(ready func(int)) error {
				for i := range m.params {
					if slices.Contains(out[rank][calls], i) {
						clear(m.params[i].Grad.Host)
					}
				}
				calls++
				return reportAllExcept(out[rank][calls-1]...)(ready)
			}
		}, func(ctx context.Context, d *ddp, g *local.Group) error {
			for k := range out[0] {
				if _, err := d.Step(ctx, globalBatch(k).sliceAndPad(6*g.Rank(), 6*g.Rank()+6, 0)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	both := steps([2][][]int{{{}}, {{}}})
	one := steps([2][][]int{{{2}}, {{}}})
	first := runOnRanks(t, 2, cfg, nil, func(context.Context, *ddp, *local.Group) error { return nil })
	if one[3] == both[3] || one[3] == first[3] || !slices.Equal(one[:3], both[:3]) {
		t.Errorf("left out by rank 0: %v; by none: %v; at first %v", one, both, first)
	}
	// No rank uses parameter 1 in the second step, so momentum must not move it.
	then := steps([2][][]int{{{}, {1}}, {{}, {1}}})
	if then[2] != both[2] || then[0] == both[0] {
		t.Errorf("left out by all in the second step: %v, after the first %v", then, both)
	}
}

// With FindUnused, a rank whose batch is all padding marks no parameter as used, even if its model reports every
// gradient as ready.
func TestFindUnusedIgnoresPaddingOnlyBatch(t *testing.T) {
	steps := func(out ...int) []float32 {
		return runOnRanks(t, 2, trainer.Config{Seed: 7, FindUnused: true}, func(rank int, m *linearModel) {
			calls := 0
			m.reportGradients = func(ready func(int)) error {
				if calls++; rank == 1 || calls == 1 {
					return reportAllExcept()(ready)
				}
				for _, i := range out {
					clear(m.params[i].Grad.Host)
				}
				return reportAllExcept(out...)(ready)
			}
		}, func(ctx context.Context, d *ddp, g *local.Group) error {
			for k := range 2 {
				if _, err := d.Step(ctx, globalBatch(k).sliceAndPad(0, 12*(1-g.Rank()), g.Rank())); err != nil {
					return err
				}
			}
			return nil
		})
	}
	first, _ := trainWithSplits(t, 1, [][]int{{0, 12}})
	if got := steps(1); got[2] != first[2] || got[0] == first[0] {
		t.Errorf("left out by the rank with rows: %v, after the step before %v", got, first)
	}
}

// With FindUnused, each gradient accumulation step may use different parameters. Without it, every step must use all
// parameters.
func TestUnusedParametersWithGradientAccumulation(t *testing.T) {
	for bad := range 2 {
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			m, calls := newLinearModel(), 0
			m.reportGradients = func(ready func(int)) error {
				if calls++; calls == bad+1 {
					return reportAllExcept(1)(ready)
				}
				return reportAllExcept()(ready)
			}
			d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{Accumulate: 2})
			for k := 0; k < 2 && err == nil; k++ {
				_, err = d.Step(ctx, globalBatch(k))
			}
			if calls != bad+1 {
				return fmt.Errorf("step %d: %w", calls-1, err)
			}
			return err
		}).Wait()
		if err == nil || !strings.Contains(err.Error(), "failed: trainer: step 0 produced no gradient for second.weight") {
			t.Errorf("accumulated step %d leaves out a parameter: %v", bad, err)
		}
	}
	first := runOnRanks(t, 2, trainer.Config{Seed: 7}, nil, func(context.Context, *ddp, *local.Group) error { return nil })
	got := runOnRanks(t, 2, trainer.Config{Seed: 7, Accumulate: 2, FindUnused: true, FirstBucket: 4, Bucket: 4}, func(_ int, m *linearModel) {
		calls := 0
		m.reportGradients = func(ready func(int)) error { calls++; return reportAllExcept(calls % 2)(ready) } // omit parameter 1, then parameter 0
	}, func(ctx context.Context, d *ddp, _ *local.Group) error {
		for k := range 2 {
			if _, err := d.Step(ctx, globalBatch(k)); err != nil {
				return err
			}
		}
		return nil
	})
	for i := range got {
		if got[i] == first[i] {
			t.Errorf("value %d is still %v, but one of the steps used it", i, got[i])
		}
	}
}

// A frozen parameter is saved in checkpoints, but is never updated and has no optimizer state. A model whose
// parameters are all frozen is rejected.
func TestFrozenParameterIsNotUpdated(t *testing.T) {
	freeze := func(_ int, m *linearModel) {
		m.params[1].Role = trainer.Frozen
		m.reportGradients = reportAllExcept(1)
	}
	var before []float32
	got := runOnRanks(t, 2, trainer.Config{Seed: 7}, freeze, func(ctx context.Context, d *ddp, g *local.Group) error {
		saved, err := d.Save()
		if err != nil {
			return err
		}
		if g.Rank() == 0 {
			before = saved[1].Data
		}
		if _, err := d.Step(ctx, globalBatch(0).sliceAndPad(6*g.Rank(), 6*g.Rank()+6, 0)); err != nil {
			return err
		}
		if saved, err = d.Save(); err != nil {
			return err
		}
		var names []string
		for _, tensor := range saved {
			names = append(names, tensor.Name)
		}
		if want := []string{"first.weight", "second.weight", "bias", "optimizer.momentum.first.weight", "optimizer.momentum.bias"}; !slices.Equal(names, want) {
			return fmt.Errorf("saved %v, want %v", names, want)
		}
		return d.Restore(ctx, 1, saved)
	})
	if got[2] != before[0] {
		t.Errorf("the frozen value was %v, is %v", before[0], got[2])
	}
	free := runOnRanks(t, 2, trainer.Config{Seed: 7}, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
		_, err := d.Step(ctx, globalBatch(0).sliceAndPad(6*g.Rank(), 6*g.Rank()+6, 0))
		return err
	})
	if got[0] != free[0] || got[3] != free[3] || got[2] == free[2] {
		t.Errorf("with a frozen parameter %v, without %v: the others should be equal", got, free)
	}
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		for _, p := range m.params {
			p.Role = trainer.Frozen
		}
		_, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{})
		return err
	}).Wait()
	if err == nil || !strings.Contains(err.Error(), "the model has no trainable parameters") {
		t.Errorf("New with all parameters frozen = %v, want an error that none is trainable", err)
	}
}

// After a step, the model's buffers are copied to all ranks from the lowest rank whose batch was not empty.
func TestBuffersAreBroadcastAfterStep(t *testing.T) {
	got := runOnRanks(t, 3, trainer.Config{}, func(rank int, m *linearModel) {
		m.params[0].Role = trainer.Buffer
		m.reportGradients = func(ready func(int)) error {
			m.params[0].Value.Host[0] = float32(rank) // simulates a per-rank batch statistic
			return reportAllExcept(0)(ready)
		}
	}, func(ctx context.Context, d *ddp, g *local.Group) error {
		_, err := d.Step(ctx, globalBatch(0).sliceAndPad(0, []int{0, 4, 8}[g.Rank()], 0))
		return err
	})
	if got[0] != 1 {
		t.Errorf("the buffer is %v, want rank 1's", got[0])
	}
}

// countBatchesInBuffer makes m count its batches in a buffer, as BatchNorm does.
func countBatchesInBuffer(_ int, m *linearModel) {
	m.params[1].Role = trainer.Buffer
	m.reportGradients = func(ready func(int)) error {
		m.params[1].Value.Host[0]++
		return reportAllExcept(1)(ready)
	}
}

// When an update is skipped because it is not finite, the model's buffers are rolled back. Otherwise a NaN would stay
// in a running mean forever.
func TestSkippedUpdateRollsBackBuffers(t *testing.T) {
	cfg := trainer.Config{SkipNonFinite: true}
	start := runOnRanks(t, 2, cfg, countBatchesInBuffer, func(context.Context, *ddp, *local.Group) error { return nil })
	for _, accumulate := range []int{1, 2} {
		cfg.Accumulate = accumulate
		got := runOnRanks(t, 2, cfg, countBatchesInBuffer, func(ctx context.Context, d *ddp, g *local.Group) error {
			for k := range 3 * accumulate {
				b := globalBatch(k)
				if k == 2*accumulate-1 {
					b.y[0] = float32(math.Inf(g.Rank()))
				}
				if _, err := d.Step(ctx, b); err != nil {
					return err
				}
			}
			return nil
		})
		if n := math.Round(float64(got[2] - start[2])); n != float64(2*accumulate) {
			t.Errorf("Accumulate %d: the buffer counted %v batches, want %d", accumulate, n, 2*accumulate)
		}
	}
}

// Save omits gradient accumulation steps that have not been applied yet, and Restore discards them once the
// marker of those steps is removed.
func TestPendingStepsAreNotSaved(t *testing.T) {
	cfg := trainer.Config{Seed: 7, Accumulate: 2}
	updates := func(ctx context.Context, d *ddp, from, to int) error {
		for k := 2 * from; k < 2*to; k++ {
			if _, err := d.Step(ctx, globalBatch(k)); err != nil {
				return err
			}
		}
		return nil
	}
	want := runOnRanks(t, 2, cfg, countBatchesInBuffer, func(ctx context.Context, d *ddp, _ *local.Group) error { return updates(ctx, d, 0, 2) })
	got := runOnRanks(t, 2, cfg, countBatchesInBuffer, func(ctx context.Context, d *ddp, _ *local.Group) error {
		if err := updates(ctx, d, 0, 1); err != nil {
			return err
		}
		if _, err := d.NoSync(ctx, globalBatch(9)); err != nil {
			return err
		}
		saved, err := d.Save()
		if err != nil {
			return err
		}
		if err := d.Restore(ctx, 1, withoutMarkers(saved)); err != nil {
			return err
		}
		if d.Pending() != 0 {
			return fmt.Errorf("%d steps are pending after Restore", d.Pending())
		}
		return updates(ctx, d, 1, 2)
	})
	if !slices.Equal(got, want) {
		t.Errorf("restored %v, want %v", got, want)
	}
}

// Two DDPs can share a process group, as the generator and discriminator of a GAN do.
func TestTwoDDPsCanShareGroup(t *testing.T) {
	want, _ := trainWithSplits(t, 5, [][]int{{0, 5, 12}})
	both := runOnRanks(t, 2, trainer.Config{Seed: 7, FirstBucket: 4, Bucket: 8}, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
		other, err := newDDP(ctx, g, trainer.Config{Seed: 1})
		if err != nil {
			return err
		}
		for k := range 5 {
			for _, each := range []*ddp{other, d} {
				if _, err := each.Step(ctx, globalBatch(k).sliceAndPad([]int{0, 5}[g.Rank()], []int{5, 12}[g.Rank()], 0)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	checkClose(t, "sharing a group with another DDP", both, want[:4])
}

// Ranks that run out of batches call StepEmpty until the other ranks finish. The result matches training on all rows
// with a single rank.
func TestStepEmptyAllowsUnevenBatchCounts(t *testing.T) {
	batches := []int{2, 6, 4} // number of batches on each rank
	cuts := [][]int{{0, 4, 8, 12}, {0, 4, 8, 12}, {0, 0, 6, 12}, {0, 0, 6, 12}, {0, 0, 12, 12}, {0, 0, 12, 12}}
	want, _ := trainWithSplits(t, 6, [][]int{{0, 12}})
	got := runOnRanks(t, 3, trainer.Config{Seed: 7}, nil, func(ctx context.Context, d *ddp, g *local.Group) error {
		all, err := trainer.Gather(ctx, g, batches[g.Rank()])
		if err != nil {
			return err
		}
		for k := range slices.Max(all) {
			if k < batches[g.Rank()] {
				_, err = d.Step(ctx, globalBatch(k).sliceAndPad(cuts[k][g.Rank()], cuts[k][g.Rank()+1], 0))
			} else {
				_, err = d.StepEmpty(ctx)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	checkClose(t, "uneven batches", got, want[:4])
}

// If a loss or gradient is not finite, the parameters stay unchanged. Every rank returns an error that names the
// offending rank and parameter or, with SkipNonFinite, skips the update.
func TestNonFiniteLossOrGradientIsDetected(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(m *linearModel)
		batch  func(b pointBatch)
		want   trainer.NonFiniteError
	}{
		{"a gradient", func(m *linearModel) {
			m.reportGradients = func(ready func(int)) error {
				m.params[0].Grad.Host[1] = float32(math.Inf(1))
				return reportAllExcept()(ready)
			}
		}, nil, trainer.NonFiniteError{Rank: 1, Param: "first.weight"}},
		{"the loss", nil, func(b pointBatch) { b.y[2] = float32(math.NaN()) }, trainer.NonFiniteError{Rank: 1, Param: "bias", Loss: math.NaN()}},
		// The squared error overflows float32, but its gradient does not.
		{"only the loss", nil, func(b pointBatch) { b.y[2] = 1e25 }, trainer.NonFiniteError{Rank: 1}},
	} {
		for _, skip := range []bool{false, true} {
			errs := make([]*trainer.NonFiniteError, 3)
			var before, after [3][]float32
			err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
				m := newLinearModel()
				if g.Rank() == 1 && c.change != nil {
					c.change(m)
				}
				d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{SkipNonFinite: skip, FirstBucket: 4, Bucket: 4})
				if err != nil {
					return err
				}
				values := func(to *[]float32) {
					for _, p := range m.params {
						*to = append(*to, p.Value.Host...)
					}
				}
				values(&before[g.Rank()])
				b := globalBatch(0)
				if g.Rank() == 1 && c.batch != nil {
					c.batch(b)
				}
				_, err = d.Step(ctx, b)
				values(&after[g.Rank()])
				if !skip && !errors.As(err, &errs[g.Rank()]) || skip && err != nil {
					return fmt.Errorf("Step: %w", err)
				}
				if skip {
					if s := d.Stats(); s.Skipped != 1 || s.Updates != 1 || d.Steps() != 1 || s.Reason.Rank != c.want.Rank || s.Reason.Param != c.want.Param {
						return fmt.Errorf("%+v after a skipped update", s)
					}
					m.reportGradients = nil
					if _, err := d.Step(ctx, globalBatch(1)); err != nil {
						return fmt.Errorf("the step after a skipped one: %w", err)
					}
					if slices.Equal(m.params[0].Value.Host, after[g.Rank()][:2]) {
						return errors.New("the step after a skipped one changes nothing")
					}
				}
				return nil
			}).Wait()
			if err != nil {
				t.Errorf("%s, skip %v: %v", c.name, skip, err)
				continue
			}
			for rank := range errs {
				if !slices.Equal(before[rank], after[rank]) {
					t.Errorf("%s, skip %v: rank %d changes %v to %v", c.name, skip, rank, before[rank], after[rank])
				}
				if e := errs[rank]; !skip && (e.Rank != c.want.Rank || e.Param != c.want.Param || math.IsNaN(c.want.Loss) != math.IsNaN(e.Loss)) {
					t.Errorf("%s: rank %d: got %#v, want %#v", c.name, rank, *e, c.want)
				}
			}
		}
	}
}

func lastNonFiniteIndex(t *testing.T, values []float32) int {
	t.Helper()
	verdict, err := trainer.Floats{Host: values}.CheckFinite()
	if err != nil {
		t.Fatal(err)
	}
	last, err := verdict()
	if err != nil {
		t.Fatal(err)
	}
	return last
}

func TestCheckFiniteReturnsLastNonFiniteIndex(t *testing.T) {
	for _, n := range []int{0, 1, 7, 64, 1000} {
		h := make([]float32, n)
		for i := range h {
			h[i] = 1e30 // finite, but its square overflows
		}
		if at := lastNonFiniteIndex(t, h); at != -1 {
			t.Errorf("%d large values: %d is not finite", n, at)
		}
		for i := range h {
			for _, bad := range []float64{math.Inf(1), math.Inf(-1), math.NaN()} {
				was := h[i]
				h[0], h[i] = float32(bad), float32(bad)
				if at := lastNonFiniteIndex(t, h); at != i {
					t.Errorf("%d values with %v at 0 and %d: the last that is not finite is %d", n, bad, i, at)
				}
				h[0] = 1e30
				h[i] = was
			}
		}
	}
}
