package trainer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

func wantError(t *testing.T, err error, substrings ...string) {
	t.Helper()
	for _, part := range substrings {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("the error is %v, want one with %q", err, part)
		}
	}
}

// runSteps trains d on the first n global batches.
func runSteps(ctx context.Context, d *ddp, n int) error {
	for step := range n {
		if _, err := d.Step(ctx, globalBatch(step)); err != nil {
			return err
		}
	}
	return nil
}

// trainOnRanks runs n training steps on each rank, using the model and optimizer that setup returns for that rank.
func trainOnRanks(t *testing.T, ranks, n int, setup func(rank int) (*linearModel, trainer.Optimizer)) error {
	return local.Spawn(t.Context(), ranks, func(ctx context.Context, g *local.Group) error {
		m, opt := setup(g.Rank())
		d, err := trainer.New[pointBatch](ctx, g, m, opt, trainer.Config{})
		if err != nil {
			return err
		}
		return runSteps(ctx, d, n)
	}).Wait()
}

func paramValues(m *linearModel) (values []float32) {
	for _, p := range m.params {
		values = append(values, p.Value.Host...)
	}
	return values
}

// If the ranks have different learning rates, the update fails before their parameters can diverge.
func TestLearningRateMismatchIsDetected(t *testing.T) {
	models := []*linearModel{newLinearModel(), newLinearModel(), newLinearModel()}
	err := trainOnRanks(t, 3, 20, func(rank int) (*linearModel, trainer.Optimizer) {
		every := []int{12, 12, 11}[rank]
		return models[rank], &optim.AdamW{LR: optim.StepDecay(0.1, every, 0.5)}
	})
	wantError(t, err, "learning rate mismatch at step 11: rank 2 has 0.05, but rank 0 has 0.1")
	if !slices.Equal(paramValues(models[2]), paramValues(models[0])) {
		t.Errorf("rank 2 has %v, but rank 0 has %v", paramValues(models[2]), paramValues(models[0]))
	}
}

// halvingSGD wraps SGD and, inside Update, installs a schedule that halves the learning rate at every step.
type halvingSGD struct{ optim.SGD }

func (o *halvingSGD) Update(u trainer.Update) error {
	o.LR = optim.StepDecay(0.1, 1, 0.5)
	return o.SGD.Update(u)
}

// Comparing learning rates between ranks must not affect training, even if the schedule is stateful or is installed
// by an optimizer wrapper.
func TestLearningRateCheckHasNoSideEffects(t *testing.T) {
	var results [][]float32
	for _, optimizer := range []func() trainer.Optimizer{
		func() trainer.Optimizer { return &optim.SGD{LR: optim.StepDecay(0.1, 1, 0.5)} },
		func() trainer.Optimizer { return new(halvingSGD) },
		func() trainer.Optimizer {
			rate := 0.2
			return &optim.SGD{LR: func(int) float64 { rate /= 2; return rate }}
		},
	} {
		models := []*linearModel{newLinearModel(), newLinearModel()}
		if err := trainOnRanks(t, 2, 4, func(rank int) (*linearModel, trainer.Optimizer) { return models[rank], optimizer() }); err != nil {
			t.Fatal(err)
		}
		results = append(results, paramValues(models[0]))
	}
	if !slices.Equal(results[1], results[0]) || !slices.Equal(results[2], results[0]) {
		t.Errorf("one schedule, written in three ways, gives %v", results)
	}
}

// If a parameter is modified on only one rank, the next periodic comparison of parameter digests detects it.
func TestDigestDetectsParameterDrift(t *testing.T) {
	for _, c := range []struct{ before, found int }{{0, 0}, {1, 1}, {2, 2}, {3, 4}, {33, 64}, {129, 256}, {257, 384}} {
		for _, role := range []trainer.Role{trainer.Trained, trainer.Frozen} {
			err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
				m := newLinearModel()
				m.params[0].Role = role
				if role == trainer.Frozen {
					m.reportGradients = reportAllExcept(0)
				}
				d, err := trainer.New[pointBatch](ctx, g, m, &optim.SGD{LR: optim.Constant(1e-4)}, trainer.Config{})
				if err == nil {
					err = runSteps(ctx, d, c.before)
				}
				if err != nil {
					return err
				}
				if g.Rank() == 2 {
					m.params[0].Value.Host[1] += 0.25
				}
				return runSteps(ctx, d, 128)
			}).Wait()
			wantError(t, err, fmt.Sprintf("after %d updates, rank 2 and rank 0 have different values for first.weight;", c.found))
			if role == trainer.Frozen {
				wantError(t, err, "Role to Buffer")
			}
		}
	}
}

// countingGroup is a process group that counts calls to AllGather.
type countingGroup struct {
	*local.Group
	gathers atomic.Int32
}

func (c *countingGroup) AllGather(ctx context.Context, data []byte) ([][]byte, error) {
	c.gathers.Add(1)
	return c.Group.AllGather(ctx, data)
}

func TestConsistencyChecksNeedNoExtraAllGather(t *testing.T) {
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		c := &countingGroup{Group: g}
		d, err := trainer.New[pointBatch](ctx, c, newLinearModel(), new(optim.SGD), trainer.Config{})
		if err != nil {
			return err
		}
		c.gathers.Store(0)
		if err := runSteps(ctx, d, 5); err != nil {
			return err
		}
		if _, err := d.Save(); err != nil || c.gathers.Load() != 5 {
			return fmt.Errorf("%d calls of AllGather for 5 updates and a Save: %w", c.gathers.Load(), err)
		}
		return nil
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

// Compare returns an error on every rank even if only the last value of a large parameter differs. The parameter is
// large enough to be read in several blocks. Differences in buffers are ignored.
func TestCompareDetectsParameterMismatch(t *testing.T) {
	errs := make([]error, 3)
	err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		large := &trainer.Param{Name: "large", Shape: []int{1<<20 + 5}}
		buffer := &trainer.Param{Name: "count", Role: trainer.Buffer}
		m.params = append(m.params, buffer, large)
		d, err := trainer.New[pointBatch](ctx, g, m, new(optim.SGD), trainer.Config{})
		if err != nil {
			return err
		}
		buffer.Value.Host[0] = float32(g.Rank())
		if err := d.Compare(ctx); err != nil {
			return err
		}
		if g.Rank() == 1 {
			large.Value.Host[large.Len()-1]++
		}
		errs[g.Rank()] = d.Compare(ctx)
		return nil
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range errs {
		wantError(t, err, "rank 1 and rank 0 have different values for large;")
	}
}

// statelessOptimizer implements plain gradient descent.
type statelessOptimizer struct{ rate float32 }

func (o *statelessOptimizer) Update(u trainer.Update) error {
	for i, g := range u.Grad.Host {
		u.Value.Host[i] -= o.rate * float32(u.Scale) * g
	}
	clear(u.Grad.Host)
	return nil
}

func (*statelessOptimizer) State() map[string]trainer.Floats   { return nil }
func (*statelessOptimizer) Restore(map[string][]float32) error { return nil }

// statefulOptimizer reports a dummy optimizer state. It never modifies that state, so ranks can share it without a
// data race.
type statefulOptimizer struct{ statelessOptimizer }

func (*statefulOptimizer) State() map[string]trainer.Floats {
	return map[string]trainer.Floats{"momentum": {Host: make([]float32, 4)}}
}

func TestRanksCannotShareModelOrStatefulOptimizer(t *testing.T) {
	model := newLinearModel()
	err := trainOnRanks(t, 2, 3, func(int) (*linearModel, trainer.Optimizer) { return model, new(optim.SGD) })
	wantError(t, err, "multiple ranks share the same model")

	err = trainOnRanks(t, 3, 3, func(rank int) (*linearModel, trainer.Optimizer) {
		m := newLinearModel()
		if rank > 0 {
			m.params[2] = model.params[2]
		}
		return m, new(optim.SGD)
	})
	wantError(t, err, "layer (parameter bias)")

	for _, shared := range []trainer.Optimizer{new(optim.SGD), new(optim.AdamW), &statefulOptimizer{statelessOptimizer{0.1}}} {
		err = trainOnRanks(t, 2, 1, func(int) (*linearModel, trainer.Optimizer) { return newLinearModel(), shared })
		wantError(t, err, "multiple ranks share the same optimizer")
	}

	harmless := &statelessOptimizer{0.1}
	if err := trainOnRanks(t, 2, 3, func(int) (*linearModel, trainer.Optimizer) { return newLinearModel(), harmless }); err != nil {
		t.Errorf("an optimizer without a state: %v", err)
	}
	if err := trainOnRanks(t, 1, 1, func(int) (*linearModel, trainer.Optimizer) { return model, new(optim.SGD) }); err != nil {
		t.Errorf("a model that was refused before: %v", err)
	}
}

// Two models on the same rank, as in a GAN, can share an optimizer only if it is stateless.
func TestModelsCannotShareStatefulOptimizer(t *testing.T) {
	both := func(opt trainer.Optimizer) error {
		return local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
			a, errA := trainer.New[pointBatch](ctx, g, newLinearModel(), opt, trainer.Config{})
			b, errB := trainer.New[pointBatch](ctx, g, newLinearModel(), opt, trainer.Config{})
			if err := errors.Join(errA, errB); err != nil {
				return err
			}
			return errors.Join(runSteps(ctx, a, 1), runSteps(ctx, b, 1), runSteps(ctx, a, 1))
		}).Wait()
	}
	wantError(t, both(&optim.SGD{Momentum: 0.9}), "two models cannot share a stateful optimizer")
	if err := both(new(optim.SGD)); err != nil {
		t.Error(err)
	}
}

func TestStepRejectsParamsReconfiguredAfterNew(t *testing.T) {
	for name, c := range map[string]struct {
		change func(context.Context, *local.Group, *linearModel)
		want   string
	}{
		"unfrozen": {func(_ context.Context, _ *local.Group, m *linearModel) { m.params[0].Role = trainer.Trained }, "the Role of parameter first.weight changed"},
		"frozen":   {func(_ context.Context, _ *local.Group, m *linearModel) { m.params[2].Role = trainer.Frozen }, "the Role of parameter bias changed"},
		"values":   {func(_ context.Context, _ *local.Group, m *linearModel) { m.params[2].Value.Host = []float32{1} }, "bias was replaced after trainer.New"},
		"gradient": {func(_ context.Context, _ *local.Group, m *linearModel) { m.params[2].Grad.Host = []float32{1} }, "bias was replaced after trainer.New"},
		"a new DDP": {func(ctx context.Context, g *local.Group, m *linearModel) {
			trainer.New[pointBatch](ctx, g, m, new(optim.SGD), trainer.Config{KeepWeights: true})
		}, "use only the DDP from the latest"},
	} {
		t.Run(name, func(t *testing.T) {
			err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
				m := newLinearModel()
				m.params[0].Role = trainer.Frozen
				m.reportGradients = reportAllExcept(0)
				d, err := trainer.New[pointBatch](ctx, g, m, new(optim.AdamW), trainer.Config{})
				if err == nil {
					err = runSteps(ctx, d, 1)
				}
				if err != nil {
					return err
				}
				c.change(ctx, g, m)
				if _, err := d.Save(); err != nil {
					return err
				}
				return runSteps(ctx, d, 1)
			}).Wait()
			wantError(t, err, c.want)
		})
	}
}

func TestEmptyLearningRateScheduleIsRejected(t *testing.T) {
	for _, schedule := range []optim.Schedule{optim.Linear(0.1, 0), optim.Cosine(0.1, 0, 0), optim.Warmup(5, 0, optim.Cosine(0.1, -5, 0))} {
		err := trainOnRanks(t, 2, 1, func(int) (*linearModel, trainer.Optimizer) { return newLinearModel(), &optim.SGD{LR: schedule} })
		wantError(t, err, "check that the total argument is at least 1")
	}
}

func TestWarnsWhenLearningRateStaysZero(t *testing.T) {
	for want, schedule := range []optim.Schedule{func(step int) float64 { return float64(step%3) / 10 }, optim.Linear(0.1, 3)} {
		log, text := newBufferLogger()
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			d, err := trainer.New[pointBatch](ctx, g, newLinearModel(), &optim.SGD{LR: schedule}, trainer.Config{Log: log})
			if err != nil {
				return err
			}
			return runSteps(ctx, d, 8)
		}).Wait()
		if got := strings.Count(text.String(), "the learning rate is 0"); err != nil || got != want {
			t.Errorf("error %v and %d warnings, want %d", err, got, want)
		}
	}
}

// BenchmarkDigest times a comparison of parameter digests, and an update with negligible compute and communication.
// Their ratio is the worst-case overhead of a digest.
func BenchmarkDigest(b *testing.B) {
	for name, f := range map[string]func(context.Context, *ddp) error{
		"Compare": func(ctx context.Context, d *ddp) error { return d.Compare(ctx) },
		"update":  func(ctx context.Context, d *ddp) error { return runSteps(ctx, d, 1) },
	} {
		b.Run(name, func(b *testing.B) {
			err := local.Spawn(b.Context(), 2, func(ctx context.Context, g *local.Group) error {
				m := newLinearModel()
				m.params = append(m.params, &trainer.Param{Name: "large", Shape: []int{11 << 20}})
				d, err := trainer.New[pointBatch](ctx, g, m, &optim.SGD{Momentum: 0.9}, trainer.Config{})
				if g.Rank() == 0 {
					b.ResetTimer()
				}
				for i := 0; i < b.N && err == nil; i++ {
					err = f(ctx, d)
				}
				return err
			}).Wait()
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}
