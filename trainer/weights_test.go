package trainer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

func newBufferLogger() (*slog.Logger, *bytes.Buffer) {
	text := new(bytes.Buffer)
	return slog.New(slog.NewTextHandler(text, nil)), text
}

func pretrainedTensors() []trainer.Tensor {
	return []trainer.Tensor{
		{Name: "bias", Data: []float32{4}},
		{Name: "optimizer.exp_avg.bias", Data: []float32{9}},
		{Name: "first.weight", Shape: []int{2}, Data: []float32{1, 2}},
		{Name: "second.weight", Shape: []int{1}, Data: []float32{3}},
	}
}

// trainStage wraps m in a new DDP and trains it on one rank. It returns the parameter values from before the first
// update.
func trainStage(t *testing.T, m *linearModel, opt trainer.Optimizer, cfg trainer.Config, updates int) (initial []float32) {
	t.Helper()
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		d, err := trainer.New[pointBatch](ctx, g, m, opt, cfg)
		if err != nil {
			return err
		}
		initial = paramValues(m)
		return runSteps(ctx, d, updates)
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	return initial
}

// Once weights are loaded, later calls to New don't reinitialize the model, even without KeepWeights.
func TestNewKeepsLoadedWeights(t *testing.T) {
	m := newLinearModel()
	tensors := pretrainedTensors()
	if err := trainer.Load(m, tensors); err != nil {
		t.Fatal(err)
	}
	clear(tensors[2].Data) // Load must have made a copy
	want := []float32{1, 2, 3, 4}
	if got := paramValues(m); !slices.Equal(got, want) {
		t.Errorf("the model has %v, want %v", got, want)
	}
	log, text := newBufferLogger()
	for range 2 {
		if first := trainStage(t, m, new(optim.SGD), trainer.Config{Log: log}, 3); !slices.Equal(first, want) {
			t.Errorf("a stage starts from %v, want %v", first, want)
		}
		want = paramValues(m)
	}
	if text.Len() > 0 {
		t.Errorf("unexpected log output: %s", text)
	}
}

func TestLoadSkipsExcludedLayers(t *testing.T) {
	drawn := trainStage(t, newLinearModel(), new(optim.SGD), trainer.Config{Seed: 5}, 0)
	tensors := pretrainedTensors()
	tensors[3] = trainer.Tensor{Name: "second.weight", Shape: []int{2}, Data: []float32{7, 7}}
	tensors = append(tensors, trainer.Tensor{Name: "second.bias", Data: []float32{7}})

	m := newLinearModel()
	if err := trainer.Load(m, tensors, "second"); err != nil {
		t.Fatal(err)
	}
	if n := m.params[1].Value.Len(); n != 0 {
		t.Errorf("a layer that was left out has %d values", n)
	}
	if first, want := trainStage(t, m, new(optim.SGD), trainer.Config{Seed: 5}, 0), []float32{1, 2, drawn[2], 4}; !slices.Equal(first, want) {
		t.Errorf("training starts from %v, want %v", first, want)
	}

	// A second Load fills in the layer that the first Load excluded.
	m = newLinearModel()
	if err := trainer.Load(m, tensors, "second."); err != nil {
		t.Fatal(err)
	}
	if err := trainer.Load(m, pretrainedTensors()[3:], "first", "bias"); err != nil || !slices.Equal(paramValues(m), []float32{1, 2, 3, 4}) {
		t.Errorf("after two files the model has %v: %v", paramValues(m), err)
	}
}

// Calling Load after New is equivalent to calling it before, just as PyTorch allows load_state_dict after wrapping a
// model in DistributedDataParallel.
func TestLoadAfterNew(t *testing.T) {
	before := newLinearModel()
	if err := trainer.Load(before, pretrainedTensors()); err != nil {
		t.Fatal(err)
	}
	trainStage(t, before, new(momentumOptimizer), trainer.Config{}, 2)
	var after *linearModel
	got := runOnRanks(t, 1, trainer.Config{}, func(_ int, m *linearModel) { after = m }, func(ctx context.Context, d *ddp, _ *local.Group) error {
		if err := trainer.Load(after, pretrainedTensors()); err != nil {
			return err
		}
		return runSteps(ctx, d, 2)
	})
	if !slices.Equal(got, paramValues(before)) {
		t.Errorf("with Load after New the values are %v, and before it %v", got, paramValues(before))
	}
}

func TestLoadAllowsMissingBatchNormCounter(t *testing.T) {
	m := newLinearModel()
	m.params = append(m.params, &trainer.Param{Name: "bn.num_batches_tracked", Role: trainer.Buffer})
	if err := trainer.Load(m, pretrainedTensors()); err != nil || len(paramValues(m)) != 5 {
		t.Errorf("after Load: got values %v and error %v, want 5 values", paramValues(m), err)
	}
}

func TestLoadRejectsMismatchedTensors(t *testing.T) {
	all := pretrainedTensors()
	for want, c := range map[string]struct {
		tensors []trainer.Tensor
		except  []string
	}{
		"unexpected tensors: third.weight":                                  {append(pretrainedTensors(), trainer.Tensor{Name: "third.weight"}), nil},
		"duplicate tensors: bias":                                           {append(pretrainedTensors(), all[0]), nil},
		"missing tensors: bias;":                                            {all[1:], nil},
		"missing tensors: first.weight, second.weight, bias;":               {nil, nil},
		"second.weight (got 1 values with shape [1 1], expected shape [1])": {append(all[:3:3], trainer.Tensor{Name: "second.weight", Shape: []int{1, 1}, Data: []float32{3}}), nil},
		"second.weight (got 2 values with shape [1], expected shape [1])":   {append(all[:3:3], trainer.Tensor{Name: "second.weight", Shape: []int{1}, Data: []float32{3, 3}}), nil},
		"not found in the model or the tensors: secon;":                     {all, []string{"secon"}},
		"all of them were excluded":                                         {all, []string{"first", "second", "bias"}},
	} {
		m := newLinearModel()
		before := trainStage(t, m, new(optim.SGD), trainer.Config{}, 0)
		wantError(t, trainer.Load(m, c.tensors, c.except...), want)
		if !slices.Equal(paramValues(m), before) {
			t.Errorf("%s: the model has changed", want)
		}
	}
}

func TestKeepWeightsPreventsReinitialization(t *testing.T) {
	log, text := newBufferLogger()
	m := newLinearModel()
	m.params[0].Role = trainer.Frozen
	m.reportGradients = reportAllExcept(0)
	drawn := trainStage(t, m, new(optim.SGD), trainer.Config{Log: log}, 3)
	want := paramValues(m)

	// Changing the roles moves the values in memory. Replacing the bias simulates adding a new head.
	m.params[0].Role = trainer.Trained
	m.params[1].Role = trainer.Frozen
	m.params[2] = &trainer.Param{Name: "bias"}
	m.reportGradients = reportAllExcept(1)
	want[3] = drawn[3]
	if first := trainStage(t, m, new(optim.SGD), trainer.Config{Log: log, KeepWeights: true}, 3); !slices.Equal(first, want) || text.Len() > 0 {
		t.Errorf("the second stage starts from %v, want %v: %s", first, want, text)
	}
	if n := m.params[1].Grad.Len(); n != 0 {
		t.Errorf("a frozen parameter has %d gradients", n)
	}
}

// An optimizer that is reused for a new training stage discards its momentum, which may belong to different
// parameters. Momentum that was explicitly restored for the new stage is kept.
func TestReusedOptimizerResetsMomentum(t *testing.T) {
	result := func(opt trainer.Optimizer) []float32 {
		m := newLinearModel()
		trainStage(t, m, opt, trainer.Config{}, 3)
		return paramValues(m)
	}
	opt := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}
	fresh := result(opt)
	if again := result(opt); !slices.Equal(again, fresh) {
		t.Errorf("a used optimizer gives %v, a new one %v", again, fresh)
	}
	if err := opt.Restore(map[string][]float32{"momentum": {1, 1, 1, 1}}); err != nil {
		t.Fatal(err)
	}
	if slices.Equal(result(opt), fresh) {
		t.Error("restored momenta had no effect")
	}
}

// A restarted program restores its completed first training stage from a checkpoint. The later stages must then
// produce the same weights as an uninterrupted run.
func TestMultiStageResumeMatchesUninterruptedRun(t *testing.T) {
	log, text := newBufferLogger()
	var saved []trainer.Tensor
	var results [][]float32
	for _, restarted := range []bool{false, true} {
		m := newLinearModel()
		opt := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}
		err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
			m.params[0].Role = trainer.Frozen
			m.reportGradients = reportAllExcept(0)
			first, err := trainer.New[pointBatch](ctx, g, m, opt, trainer.Config{})
			if err != nil {
				return err
			}
			if restarted {
				err = first.Restore(ctx, 3, saved)
			} else if err = runSteps(ctx, first, 3); err == nil {
				saved, err = first.Save()
			}
			if err != nil {
				return err
			}

			m.params[0].Role = trainer.Trained
			m.reportGradients = nil
			second, err := trainer.New[pointBatch](ctx, g, m, opt, trainer.Config{Log: log})
			if err == nil {
				err = second.Restore(ctx, 0, saved[:3]) // only the weights, without the optimizer state
			}
			if err != nil {
				return err
			}
			// A model that is never trained may share the optimizer.
			teacher, err := trainer.New[pointBatch](ctx, g, newLinearModel(), opt, trainer.Config{})
			if err == nil {
				err = runSteps(ctx, second, 3)
			}
			if err != nil {
				return err
			}
			if tensors, err := teacher.Save(); err != nil || len(tensors) != 3 {
				return fmt.Errorf("the teacher has saved %d tensors: %w", len(tensors), err)
			}
			third, err := trainer.New[pointBatch](ctx, g, m, opt, trainer.Config{KeepWeights: true})
			if err == nil && restarted {
				var tensors []trainer.Tensor
				if tensors, err = third.Save(); err == nil {
					err = third.Restore(ctx, 0, tensors)
				}
			}
			if err != nil {
				return err
			}
			return runSteps(ctx, third, 3)
		}).Wait()
		if err != nil {
			t.Fatal(err)
		}
		results = append(results, paramValues(m))
	}
	if !slices.Equal(results[0], results[1]) || text.Len() > 0 {
		t.Errorf("uninterrupted and restarted runs = %v with log %q, want equal values and no log output", results, text)
	}
}

func TestRestoredMomentumDoesNotLeakIntoNextStage(t *testing.T) {
	opt := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		d, err := trainer.New[pointBatch](ctx, g, newLinearModel(), opt, trainer.Config{})
		if err == nil {
			err = runSteps(ctx, d, 3)
		}
		tensors, _ := d.Save()
		return errors.Join(err, d.Restore(ctx, 3, tensors))
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	used, fresh := newLinearModel(), newLinearModel()
	trainStage(t, used, opt, trainer.Config{}, 2)
	trainStage(t, fresh, &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}, trainer.Config{}, 2)
	if !slices.Equal(paramValues(used), paramValues(fresh)) {
		t.Errorf("a used optimizer gives %v, a new one %v", paramValues(used), paramValues(fresh))
	}
}
