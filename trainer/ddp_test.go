package trainer_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// pointBatch is a batch of inputs x and targets y for linearModel.
type pointBatch struct {
	x      [][3]float32
	y      []float32
	padded int // number of trailing points that are padding
}

func (p pointBatch) Rows() int { return len(p.x) - p.padded }

// linearModel is the model y = w·x + b with a squared error loss. The weights are split into two parameters, so that
// the gradients can span several buckets.
type linearModel struct {
	params []*trainer.Param
	// If reportGradients is set, Step calls it instead of calling ready for each parameter.
	reportGradients func(ready func(int)) error
}

func newLinearModel() *linearModel {
	return &linearModel{params: []*trainer.Param{
		{Name: "first.weight", Shape: []int{2}}, {Name: "second.weight", Shape: []int{1}}, {Name: "bias"},
	}}
}

func (m *linearModel) Params() []*trainer.Param { return m.params }

func (m *linearModel) Init(seed uint64) error {
	r := rand.New(rand.NewPCG(seed, 1))
	for _, p := range m.params {
		for i := range p.Value.Host {
			p.Value.Host[i] = r.Float32()
		}
	}
	return nil
}

func (m *linearModel) Step(_ context.Context, b pointBatch, scale float64, ready func(int)) (loss float64, err error) {
	n := b.Rows()
	for k := range n {
		x, w := b.x[k], m.params
		e := w[0].Value.Host[0]*x[0] + w[0].Value.Host[1]*x[1] + w[1].Value.Host[0]*x[2] + w[2].Value.Host[0] - b.y[k]
		loss += float64(e*e) / float64(n)
		g := float32(scale) * 2 * e / float32(n)
		for i, dx := range [][]float32{x[:2], x[2:], {1}} {
			for j := range w[i].Grad.Host { // empty if the parameter is not trained
				w[i].Grad.Host[j] += g * dx[j]
			}
		}
	}
	if m.reportGradients != nil {
		return loss, m.reportGradients(ready)
	}
	for i := len(m.params) - 1; i >= 0; i-- {
		ready(i)
	}
	return loss, nil
}

// momentumOptimizer is a minimal stateful optimizer: SGD with a fixed learning rate and momentum.
type momentumOptimizer struct{ v []float32 }

func (o *momentumOptimizer) Update(u trainer.Update) error {
	if o.v == nil {
		o.v = make([]float32, len(u.Value.Host))
	}
	for _, p := range u.Params {
		for i := p.From; i < p.To; i++ {
			o.v[i] = 0.5*o.v[i] + float32(u.Scale)*u.Grad.Host[i]
			u.Value.Host[i] -= 0.05 * o.v[i]
			u.Grad.Host[i] = 0
		}
	}
	return nil
}

func (o *momentumOptimizer) State() map[string]trainer.Floats {
	if o.v == nil {
		return nil
	}
	return map[string]trainer.Floats{"momentum": {Host: o.v}}
}

func (o *momentumOptimizer) Restore(state map[string][]float32) error {
	o.v = state["momentum"]
	return nil
}

type ddp = trainer.DDP[pointBatch]

func newDDP(ctx context.Context, g *local.Group, cfg trainer.Config) (*ddp, error) {
	return trainer.New[pointBatch](ctx, g, newLinearModel(), &momentumOptimizer{}, cfg)
}

// globalBatch returns 12 random points, using the step number as the seed.
func globalBatch(step int) (p pointBatch) {
	r := rand.New(rand.NewPCG(uint64(step), 2))
	for range 12 {
		x := [3]float32{r.Float32(), r.Float32(), r.Float32()}
		p.x, p.y = append(p.x, x), append(p.y, 3*x[0]-2*x[1]+x[2]+1)
	}
	return p
}

// sliceAndPad returns a copy of rows [from, to), followed by the given number of padding rows.
func (p pointBatch) sliceAndPad(from, to, padding int) pointBatch {
	c := pointBatch{slices.Clone(p.x[from:to]), slices.Clone(p.y[from:to]), padding}
	for range padding { // these values would visibly change the loss if they were used
		c.x, c.y = append(c.x, [3]float32{9, 9, 9}), append(c.y, -9)
	}
	return c
}

// trainWithSplits trains a linearModel and returns the final checkpoint values and each step's loss. At step k, the
// global batch is divided among the ranks at the row offsets splits[k%len(splits)].
func trainWithSplits(t *testing.T, steps int, splits [][]int) (values []float32, losses []float64) {
	t.Helper()
	world := len(splits[0]) - 1
	all := make([][]float32, world)
	err := local.Spawn(t.Context(), world, func(ctx context.Context, g *local.Group) error {
		d, err := newDDP(ctx, g, trainer.Config{Seed: 7, FirstBucket: 4, Bucket: 8})
		if err != nil {
			return err
		}
		for k := range steps {
			at := splits[k%len(splits)]
			loss, err := d.Step(ctx, globalBatch(k).sliceAndPad(at[g.Rank()], at[g.Rank()+1], g.Rank()))
			if err != nil {
				return err
			}
			if g.Rank() == 0 {
				losses = append(losses, loss)
			}
		}
		saved, err := d.Save()
		for _, tensor := range saved {
			all[g.Rank()] = append(all[g.Rank()], tensor.Data...)
		}
		return err
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	for rank, values := range all {
		if !slices.Equal(values, all[0]) {
			t.Fatalf("the values of rank %d differ from those of rank 0", rank)
		}
	}
	return all[0], losses
}

// Training on several ranks matches training on one rank however the global batch is divided, even if the per-rank
// batches are uneven, empty or padded.
func TestMultipleRanksMatchSingleRank(t *testing.T) {
	wantValues, wantLosses := trainWithSplits(t, 20, [][]int{{0, 12}})
	for _, splits := range [][][]int{
		{{0, 6, 12}},
		{{0, 4, 8, 12}},
		{{0, 3, 6, 9, 12}},
		{{0, 1, 12}, {0, 11, 12}, {0, 0, 12}, {0, 12, 12}},
		{{0, 5, 6, 12}, {0, 0, 0, 12}},
	} {
		values, losses := trainWithSplits(t, 20, splits)
		for i := range values {
			if math.Abs(float64(values[i]-wantValues[i])) > 1e-5*math.Abs(float64(wantValues[i])) {
				t.Errorf("split %v: value %d is %v, want %v", splits, i, values[i], wantValues[i])
			}
		}
		for k := range losses {
			if math.Abs(losses[k]-wantLosses[k]) > 1e-5*wantLosses[k] {
				t.Errorf("split %v: the loss of step %d is %v, want %v", splits, k, losses[k], wantLosses[k])
			}
		}
	}
}

func TestTrainingIsDeterministic(t *testing.T) {
	splits := [][]int{{0, 5, 6, 12}, {0, 3, 9, 12}}
	values, losses := trainWithSplits(t, 10, splits)
	again, lossesAgain := trainWithSplits(t, 10, splits)
	if !slices.Equal(values, again) || !slices.Equal(losses, lossesAgain) {
		t.Error("two runs with the same input have different results")
	}
}

// If settings differ between ranks, New returns the same error on all of them.
func TestNewRejectsConfigMismatchBetweenRanks(t *testing.T) {
	for want, change := range map[string]func(m *linearModel, cfg *trainer.Config){
		"rank 1 has parameter 1: second.weight float32[4], but rank 0 has parameter 1: second.weight float32[1]":       func(m *linearModel, _ *trainer.Config) { m.params[1].Shape = []int{4} },
		"rank 1 has parameter 0: other float32[2], but rank 0 has parameter 0: first.weight float32[2]":                func(m *linearModel, _ *trainer.Config) { m.params[0].Name = "other" },
		"rank 1 has a model of 2 parameters, but rank 0 has a model of 3 parameters":                                   func(m *linearModel, _ *trainer.Config) { m.params = m.params[:2] },
		"rank 1 has seed 8, but rank 0 has seed 0":                                                                     func(_ *linearModel, cfg *trainer.Config) { cfg.Seed = 8 },
		"rank 1 has order b, but rank 0 has order a":                                                                   func(_ *linearModel, cfg *trainer.Config) { cfg.MustMatch = []string{"order b"} },
		"rank 1 has parameter 2: bias float32[] (frozen), but rank 0 has parameter 2: bias float32[]":                  func(m *linearModel, _ *trainer.Config) { m.params[2].Role = trainer.Frozen },
		"rank 1 has 3 accumulated steps, a global batch of 0, but rank 0 has 1 accumulated steps, a global batch of 0": func(_ *linearModel, cfg *trainer.Config) { cfg.Accumulate = 3 },
		"rank 1 has nothing more, but rank 0 has order a":                                                              func(_ *linearModel, cfg *trainer.Config) { cfg.MustMatch = nil },
		"rank 1 has buckets of 1048576 and 8 bytes, but rank 0 has buckets of 1048576 and 26214400 bytes":              func(_ *linearModel, cfg *trainer.Config) { cfg.Bucket = 8 },
	} {
		errs := make([]error, 3)
		_ = local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
			m, cfg := newLinearModel(), trainer.Config{MustMatch: []string{"order a"}}
			if g.Rank() == 1 {
				change(m, &cfg)
			}
			_, errs[g.Rank()] = trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, cfg)
			return nil
		}).Wait()
		for rank, err := range errs {
			if err == nil || !strings.HasSuffix(err.Error(), want) {
				t.Errorf("rank %d: %v\nwant …%s", rank, err, want)
			}
		}
	}
}

// recordingGroup is a process group that records the length of each all-reduce as it starts.
type recordingGroup struct {
	*local.Group
	mu      sync.Mutex
	lengths []int
}

func (r *recordingGroup) AllReduce(ctx context.Context, v trainer.Floats) (func() error, error) {
	r.mu.Lock()
	r.lengths = append(r.lengths, v.Len())
	r.mu.Unlock()
	return r.Group.AllReduce(ctx, v)
}

// All-reduces start during the backward pass, and always in the same order, regardless of the order in which the
// gradients become ready.
func TestAllReduceOverlapsBackwardPass(t *testing.T) {
	for _, order := range [][]int{{2, 1, 0}, {0, 1, 2}, {1, 0, 2}} {
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			m, r := newLinearModel(), &recordingGroup{Group: g}
			m.reportGradients = func(ready func(int)) error {
				for k, i := range order {
					ready(i)
					// The buckets are, in order: bias (1 value), second.weight (1 value) and first.weight (2 values).
					done, started := map[int]bool{}, 0
					for _, j := range order[:k+1] {
						done[j] = true
					}
					for started < 3 && done[2-started] {
						started++
					}
					if len(r.lengths) != started {
						return fmt.Errorf("order %v: %d all-reduces have started after %d gradients, want %d", order, len(r.lengths), k+1, started)
					}
				}
				if want := []int{1, 1, 2}; !slices.Equal(r.lengths, want) {
					return fmt.Errorf("order %v: buckets of %v values, want %v", order, r.lengths, want)
				}
				return nil
			}
			d, err := trainer.New[pointBatch](ctx, r, m, &momentumOptimizer{}, trainer.Config{FirstBucket: 4, Bucket: 8})
			if err != nil {
				return err
			}
			_, err = d.Step(ctx, globalBatch(0))
			return err
		}).Wait()
		if err != nil {
			t.Error(err)
		}
	}
}

func TestStepRejectsMisreportedGradients(t *testing.T) {
	for want, around := range map[string]func(ready func(int)) error{
		"no gradient for first.weight, bias": func(ready func(int)) error { ready(1); return nil },
		"parameter bias as ready twice":      func(ready func(int)) error { ready(2); ready(2); return nil },
		"ready(3), but has 3 parameters":     func(ready func(int)) error { ready(3); return nil },
	} {
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			m := newLinearModel()
			m.reportGradients = around
			d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{})
			if err != nil {
				return err
			}
			_, err = d.Step(ctx, globalBatch(0))
			return err
		}).Wait()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want …%s…", err, want)
		}
	}
}

func TestModelErrorPropagatesToAllRanks(t *testing.T) {
	cause, errs := errors.New("out of cheese"), make([]error, 3)
	err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		if g.Rank() == 2 {
			m.reportGradients = func(func(int)) error { return cause }
		}
		d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{}, trainer.Config{})
		if err != nil {
			return err
		}
		_, errs[g.Rank()] = d.Step(ctx, globalBatch(0))
		return errs[g.Rank()]
	}).Wait()
	if !errors.Is(err, cause) {
		t.Errorf("Spawn: %v, want %v", err, cause)
	}
	for rank, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "out of cheese") || rank != 2 && !strings.Contains(err.Error(), "rank 2") {
			t.Errorf("rank %d: %v, want the error of rank 2", rank, err)
		}
	}
}

// A run that is saved and restored after any step produces bit-identical results to an uninterrupted run.
func TestRestoreMatchesUninterruptedRun(t *testing.T) {
	const steps = 5
	split := [][]int{{0, 5, 12}}
	want, _ := trainWithSplits(t, steps, split)
	for at := range steps + 1 {
		err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			step := func(d *ddp, from, to int) error {
				for k := from; k < to; k++ {
					if _, err := d.Step(ctx, globalBatch(k).sliceAndPad(split[0][g.Rank()], split[0][g.Rank()+1], g.Rank())); err != nil {
						return err
					}
				}
				return nil
			}
			first, err := newDDP(ctx, g, trainer.Config{Seed: 7})
			if err != nil {
				return err
			}
			if err := step(first, 0, at); err != nil {
				return err
			}
			saved, err := first.Save()
			if err != nil {
				return err
			}
			second, err := newDDP(ctx, g, trainer.Config{Seed: 99})
			if err != nil {
				return err
			}
			if err := second.Restore(ctx, at, saved); err != nil {
				return err
			}
			if err := step(second, at, steps); err != nil {
				return err
			}
			if second.Steps() != steps {
				return fmt.Errorf("%d steps, want %d", second.Steps(), steps)
			}
			saved, err = second.Save()
			var got []float32
			for _, tensor := range saved {
				got = append(got, tensor.Data...)
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("restored at step %d: %v, want %v", at, got, want)
			}
			return err
		}).Wait()
		if err != nil {
			t.Error(err)
		}
	}
}

func TestRestoreRejectsMismatchedCheckpoint(t *testing.T) {
	good := func() []trainer.Tensor {
		return []trainer.Tensor{
			{Name: "first.weight", Shape: []int{2}, Data: make([]float32, 2)},
			{Name: "second.weight", Shape: []int{1}, Data: make([]float32, 1)},
			{Name: "bias", Data: make([]float32, 1)},
		}
	}
	for want, change := range map[string]func(rank int) []trainer.Tensor{
		"the checkpoint is missing tensor bias": func(int) []trainer.Tensor { return good()[:2] },
		"the checkpoint contains tensor third, but the model has no such parameter": func(int) []trainer.Tensor {
			return append(good(), trainer.Tensor{Name: "third", Data: make([]float32, 1)})
		},
		"tensor bias has shape [7] in the checkpoint, but shape [] in the model": func(int) []trainer.Tensor {
			return append(good()[:2], trainer.Tensor{Name: "bias", Shape: []int{7}, Data: make([]float32, 7)})
		},
		"the checkpoint is missing tensor optimizer.momentum.second.weight": func(int) []trainer.Tensor {
			return append(good(), trainer.Tensor{Name: "optimizer.momentum.first.weight", Shape: []int{2}, Data: make([]float32, 2)})
		},
		"rank 1 has restored values": func(rank int) []trainer.Tensor {
			tensors := good()
			tensors[2].Data[0] = float32(rank)
			return tensors
		},
	} {
		errs := make([]error, 2)
		_ = local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
			d, err := newDDP(ctx, g, trainer.Config{})
			if err != nil {
				return err
			}
			errs[g.Rank()] = d.Restore(ctx, 3, change(g.Rank()))
			return nil
		}).Wait()
		for rank, err := range errs {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("rank %d: %v, want …%s…", rank, err, want)
			}
		}
	}
}

// Restore fails on all ranks if the ranks pass tensors with the same values but different shapes.
func TestRestoreDetectsShapeMismatchBetweenRanks(t *testing.T) {
	errs := make([]error, 2)
	_ = local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		d, err := newDDP(ctx, g, trainer.Config{})
		if err != nil {
			return err
		}
		saved, err := d.Save()
		if err != nil {
			return err
		}
		saved[0].Shape = [][]int{{2}, {1, 2}}[g.Rank()]
		errs[g.Rank()] = d.Restore(ctx, 0, saved)
		return nil
	}).Wait()
	for rank, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "configuration mismatch between ranks: rank 1 has restored values") {
			t.Errorf("rank %d: got %v, want a mismatch between the ranks' restored values", rank, err)
		}
	}
}

func TestSaveRejectsOptimizerStateOfWrongLength(t *testing.T) {
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		m := newLinearModel()
		m.params[1].Role = trainer.Frozen
		d, err := trainer.New[pointBatch](ctx, g, m, &momentumOptimizer{v: make([]float32, 4)}, trainer.Config{})
		if err != nil {
			return err
		}
		_, err = d.Save()
		return err
	}).Wait()
	if err == nil || !strings.Contains(err.Error(), "optimizer: state momentum has 4 values, but the model has 3") {
		t.Errorf("Save = %v, want an error about the length of the optimizer state", err)
	}
}

func TestTotalsSumsAcrossRanks(t *testing.T) {
	err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
		got, err := trainer.Totals(ctx, g, float64(g.Rank()), 1, 0.5)
		if want := []float64{3, 3, 1.5}; err == nil && !slices.Equal(got, want) {
			return fmt.Errorf("rank %d: totals %v, want %v", g.Rank(), got, want)
		}
		return err
	}).Wait()
	if err != nil {
		t.Error(err)
	}
}

func TestRankWithFewerBatchesIsReported(t *testing.T) {
	err := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		d, err := newDDP(ctx, g, trainer.Config{})
		for step := 0; step < 2-g.Rank() && err == nil; step++ {
			_, err = d.Step(ctx, globalBatch(step))
		}
		return err
	}).Wait()
	if err == nil || !strings.Contains(err.Error(), "rank 1 has left") || !strings.Contains(err.Error(), "DDP.StepEmpty on that rank for each remaining step, or set DropLast") {
		t.Errorf("got %v, want an error that names rank 1 and suggests StepEmpty or DropLast", err)
	}
}
