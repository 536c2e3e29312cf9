package trainer_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// soloRun is a DDP on one rank, whose methods fail the test on an error.
type soloRun struct {
	t *testing.T
	*trainer.DDP[*batch.Batch]
}

// onOneRank calls test with a function that starts runs.
func onOneRank(t *testing.T, test func(start func(m trainer.Model[*batch.Batch], rate float64, cfg trainer.Config) soloRun)) {
	t.Helper()
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		test(func(m trainer.Model[*batch.Batch], rate float64, cfg trainer.Config) soloRun {
			cfg.Log = slog.New(slog.DiscardHandler)
			ddp, err := trainer.New(ctx, g, m, &optim.SGD{LR: optim.Constant(rate)}, cfg)
			expectNoError(t, err)
			return soloRun{t, ddp}
		})
		return nil
	}).Wait()
	expectNoError(t, err)
}

func expectNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func (r soloRun) losses(batches ...*batch.Batch) (losses []float64) {
	for _, b := range batches {
		loss, err := r.Step(r.t.Context(), b)
		expectNoError(r.t, err)
		losses = append(losses, loss)
	}
	return losses
}

func (r soloRun) save() []trainer.Tensor {
	tensors, err := r.Save()
	expectNoError(r.t, err)
	return tensors
}

func (r soloRun) restore(updates int, tensors []trainer.Tensor) soloRun {
	expectNoError(r.t, r.Restore(r.t.Context(), updates, tensors))
	return r
}

// withoutMarkers returns the tensors as a release before v0.13.0 would have saved them.
func withoutMarkers(tensors []trainer.Tensor) []trainer.Tensor {
	return slices.DeleteFunc(slices.Clone(tensors), func(t trainer.Tensor) bool { return strings.HasPrefix(t.Name, "optimizer.shardfeed.") })
}

// twoRows returns a batch for a Regressor with two inputs.
func twoRows[T bool | uint8 | float32](t *testing.T, step batch.Step, inputs ...T) *batch.Batch {
	b, err := batch.From(step, batch.Values("input", inputs, 2), batch.Values("target", []float32{1, 2}))
	expectNoError(t, err)
	return b
}

func newRegressor() *nn.Regressor { return &nn.Regressor{Net: nn.MLP(2, 8, 1)} }

func TestRestoreRejectsCheckpointWithPendingSteps(t *testing.T) {
	var batches []*batch.Batch
	for i := range 6 {
		batches = append(batches, twoRows(t, batch.Step{Samples: []int{2 * i, 2*i + 1}}, 1, 0, float32(i), 1))
	}
	cfg := trainer.Config{Accumulate: 2}
	onOneRank(t, func(start func(trainer.Model[*batch.Batch], float64, trainer.Config) soloRun) {
		want := start(newRegressor(), 0.01, cfg).losses(batches...)
		interrupted := start(newRegressor(), 0.01, cfg)
		interrupted.losses(batches[:3]...)
		tensors := interrupted.save()
		expectNoError(t, trainer.Load(newRegressor(), tensors))

		const marker = "optimizer.shardfeed.pending_steps"
		resumed := start(newRegressor(), 0.01, cfg)
		if err := resumed.Restore(t.Context(), 1, tensors); err == nil || !strings.Contains(err.Error(), "remove the tensor "+marker) {
			t.Errorf("Restore = %v, want an error that names %s", err, marker)
		}
		tensors = slices.DeleteFunc(tensors, func(t trainer.Tensor) bool { return t.Name == marker })
		if got := resumed.restore(1, tensors).losses(batches[2:]...); !slices.Equal(got, want[2:]) {
			t.Errorf("after following the advice, the losses are %v, want %v", got, want[2:])
		}
	})
}

func TestBooleansAreZeroAndOneExceptInReleasedCheckpoints(t *testing.T) {
	step := batch.Step{Samples: []int{0, 1}}
	booleans := twoRows(t, step, true, false, true, true)
	predict := func(tensors []trainer.Tensor, b *batch.Batch) []float32 {
		model := newRegressor()
		expectNoError(t, trainer.Load(model, tensors))
		y, err := model.Predict(t.Context(), b, nil)
		expectNoError(t, err)
		return y
	}
	onOneRank(t, func(start func(trainer.Model[*batch.Batch], float64, trainer.Config) soloRun) {
		newRun := func() soloRun { return start(newRegressor(), 0.1, trainer.Config{}) }
		for name, c := range map[string]struct {
			equivalent *batch.Batch // has the values that the model should see
			released   bool
		}{
			"new":      {twoRows[float32](t, step, 1, 0, 1, 1), false},
			"released": {twoRows[uint8](t, step, 1, 0, 1, 1), true},
		} {
			reference, run := newRun(), newRun()
			want, updates := reference.losses(slices.Repeat([]*batch.Batch{c.equivalent}, 4)...), 0
			if c.released {
				run.losses(c.equivalent)
				updates = 1
			}
			for ; updates < len(want); updates++ { // save and resume before every step
				run = newRun().restore(updates, newRun().restore(updates, run.save()).save())
				if got := run.losses(booleans)[0]; got != want[updates] {
					t.Errorf("%s: update %d has the loss %v, want %v", name, updates, got, want[updates])
				}
			}
			if got, want := predict(run.save(), booleans), predict(reference.save(), c.equivalent); !slices.Equal(got, want) {
				t.Errorf("%s: the loaded model predicts %v, want %v", name, got, want)
			}
		}
	})
}

// The learning rate is 0, so a loss changes only with the masks.
func TestDropoutMasksChangeExceptInReleasedCheckpoints(t *testing.T) {
	newModel := func() *nn.Regressor {
		net := nn.MLP(2, 256, 1)
		return &nn.Regressor{Net: slices.Insert(net, len(net)-1, nn.Layer(&nn.Dropout{P: 0.5}))}
	}
	countDistinct := func(losses []float64) int { return len(slices.Compact(slices.Sorted(slices.Values(losses)))) }
	onOneRank(t, func(start func(trainer.Model[*batch.Batch], float64, trainer.Config) soloRun) {
		for _, samples := range [][]int{{0, 0}, {0, 1}, {7, 3}} {
			batches := slices.Repeat([]*batch.Batch{twoRows[float32](t, batch.Step{Samples: samples}, 1, 2, 3, 4)}, 6)
			newRun := func() soloRun { return start(newModel(), 0, trainer.Config{Accumulate: 2}) }
			want := newRun().losses(batches...)
			if countDistinct(want) != len(want) {
				t.Errorf("samples %v: the losses %v repeat", samples, want)
			}
			run := newRun()
			for updates := range 3 {
				run = newRun().restore(updates, newRun().restore(updates, run.save()).save())
				if got := run.losses(batches[:2]...); !slices.Equal(got, want[2*updates:][:2]) {
					t.Errorf("samples %v: after %d updates, the resumed run has the losses %v, want those in %v", samples, updates, got, want)
				}
			}
			released := newRun().restore(3, withoutMarkers(run.save()))
			losses := released.losses(batches[:2]...)
			if losses = append(losses, newRun().restore(4, released.save()).losses(batches...)...); countDistinct(losses) != 1 {
				t.Errorf("samples %v: a released checkpoint has the losses %v, want one value", samples, losses)
			}
		}

		// Numbered batches have the masks that Dropout derives without a DDP.
		model := newModel()
		run := start(model, 0, trainer.Config{})
		for i := range 3 {
			b := twoRows[float32](t, batch.Step{Index: i, Samples: []int{2 * i, 2*i + 1}}, 1, 2, 3, 4)
			want, err := model.Step(t.Context(), b, 1, func(int) {})
			if got := run.losses(b)[0]; err != nil || got != want {
				t.Errorf("numbered batch %d has the loss %v, want %v (error: %v)", i, got, want, err)
			}
		}
	})
}

func TestErasedWeightsFailTheFirstStep(t *testing.T) {
	b := twoRows[float32](t, batch.Step{Samples: []int{0, 1}}, 1, 2, 3, 4)
	onOneRank(t, func(start func(trainer.Model[*batch.Batch], float64, trainer.Config) soloRun) {
		want := start(newRegressor(), 0.01, trainer.Config{}).losses(b, b)
		trained := func() (*nn.Regressor, []trainer.Tensor) {
			model := newRegressor()
			run := start(model, 0.01, trainer.Config{})
			run.losses(b)
			return model, run.save()
		}
		expectLoss := func(name string, run soloRun, want float64) {
			if got := run.losses(b)[0]; got != want {
				t.Errorf("%s: the loss is %v, want %v", name, got, want)
			}
		}

		model, _ := trained()
		erasing := start(model, 0.01, trainer.Config{})
		_, stepErr := erasing.Step(t.Context(), b)
		_, saveErr := erasing.Save()
		for _, err := range []error{stepErr, saveErr} {
			if err == nil || !strings.Contains(err.Error(), "KeepWeights") {
				t.Errorf("got %v, want an error that names KeepWeights", err)
			}
		}
		expectLoss("following the advice", start(model, 0.01, trainer.Config{KeepWeights: true}), want[1])

		model, saved := trained()
		expectLoss("restored", start(model, 0.01, trainer.Config{}).restore(1, saved), want[1])

		model, saved = trained()
		run := start(model, 0.01, trainer.Config{})
		for i, p := range model.Params() {
			expectNoError(t, p.Value.Write(saved[i].Data))
		}
		expectLoss("written by the program", run, want[1])

		model = newRegressor()
		start(model, 0.01, trainer.Config{Seed: 9})
		expectLoss("never trained", start(model, 0.01, trainer.Config{}), want[0])
	})
}
