package gpu_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func newDDP(t *testing.T, e *gpu.Engine, m trainer.Model[*batch.Batch], o trainer.Optimizer, c trainer.Config) *trainer.DDP[*batch.Batch] {
	t.Helper()
	g, err := nccl.Join(t.Context(), rendezvous.World{Size: 1, LocalSize: 1}, e)
	must(t, err)
	t.Cleanup(func() { must(t, g.Close()) })
	ddp, err := trainer.New(t.Context(), g, m, o, c)
	must(t, err)
	return ddp
}

func requireSimulator(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
}

// neverReplays compiles a new plan for each step, so it never reaches the second run, which would capture a graph.
type neverReplays struct{ *gpu.Classifier }

func (m neverReplays) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(int)) (float64, error) {
	return (&gpu.Classifier{Net: m.Net, Precision: m.Precision}).Step(ctx, b, scale, ready)
}

// Replaying gives the same bits as launching, and as a run that resumes, while the batches, their addresses, their
// sizes and the learning rate change. The larger batch moves the arena under the existing graphs.
func TestReplayingMatchesLaunching(t *testing.T) {
	onePrecision := map[string][]string{"cnn": {"tf32"}, "nested": {"float32"}, "resnet": {"bfloat16"}}
	for name, net := range map[string]func() []nn.Layer{"cnn": smallCNN, "nested": nestedNet, "resnet": smallResNet} {
		for _, precision := range long.PickNightly(t, []string{"tf32", "float32", "bfloat16"}, onePrecision[name]) {
			e := openGPU(t)
			start := func(wrap func(*gpu.Classifier) trainer.Model[*batch.Batch]) *trainer.DDP[*batch.Batch] {
				o := &optim.AdamW{LR: optim.Cosine(0.01, 12, 0)}
				return newDDP(t, e, wrap(&gpu.Classifier{Net: net(), Precision: precision}), o, trainer.Config{FirstBucket: 100, Bucket: 1000})
			}
			plain := func(c *gpu.Classifier) trainer.Model[*batch.Batch] { return c }
			runs := []*trainer.DDP[*batch.Batch]{
				start(func(c *gpu.Classifier) trainer.Model[*batch.Batch] { return neverReplays{c} }), start(plain), start(plain),
			}
			for step, rows := range []int{6, 6, 6, 3, 6, 9, 6, 3, 3, 9} {
				b := copyToGPU(t, e, randomBatch[int64](t, uint64(step), rows, 144, 4, 0))
				var losses []float64
				var states [][]trainer.Tensor
				for _, run := range runs {
					loss, err := run.Step(t.Context(), b)
					state, saveErr := run.Save()
					must(t, err, saveErr)
					losses, states = append(losses, loss), append(states, state)
				}
				if len(slices.Compact(losses)) > 1 || !reflect.DeepEqual(states[0], states[1]) || !reflect.DeepEqual(states[0], states[2]) {
					t.Fatalf("%s in %s: the runs differ after step %d, with the losses %v", name, precision, step, losses)
				}
				if step == 4 {
					runs[2] = start(plain)
					must(t, runs[2].Restore(t.Context(), step+1, states[2]))
				}
			}
		}
	}
}

// A replayed step of ResNet-18 waits once, allocates nothing, has a graph for each bucket, and makes few calls, also
// with a weight decay that divides the parameters into dozens of ranges.
func TestReplayedStepIsCheap(t *testing.T) {
	requireSimulator(t)
	e := openGPU(t)
	o := &optim.SGD{Momentum: 0.9, WeightDecay: 0.1, Decay: optim.IsWeight}
	ddp := newDDP(t, e, &gpu.Classifier{Net: nn.ResNet18(1, 12, 12, 4)}, o, trainer.Config{})
	b := copyToGPU(t, e, randomBatch[int64](t, 1, 2, 144, 4, 0))
	var before cudasim.Stats
	var trace []cudasim.Call
	for range 3 {
		before = cudasim.Now()
		trace = cudasim.Trace(func() {
			_, err := ddp.Step(t.Context(), b)
			must(t, err)
		})
	}
	after, counts := cudasim.Now(), map[string]int{}
	for _, call := range trace {
		counts[call.Name]++
	}
	want := map[string]int{"from_rows": 1, "set_targets": 1, "cuGraphLaunch": 3, "last_not_finite": 3, cudasim.Wait: 1, "sgd": 1}
	if calls := after.Calls - before.Calls; calls > 30 || after.Allocations > before.Allocations || !reflect.DeepEqual(counts, want) {
		t.Errorf("the step makes %d calls and %d allocations, and has the trace %v", calls, after.Allocations-before.Allocations, trace)
	}
}

// A server's batch sizes share few graphs, and training on ever new sizes keeps a limited number.
func TestManyBatchSizesKeepFewGraphs(t *testing.T) {
	requireSimulator(t)
	e := openGPU(t)
	p := newModelPair(t, e, func() []nn.Layer { return nn.MLP(2, 3) }, nil)
	const largest = 70
	for rows := largest; rows > 0; rows-- {
		for range 2 {
			p.checkLogitsMatch(t, "logits", e, randomBatch[int64](t, 1, rows, 2, 3, 0))
		}
	}
	serving := cudasim.Now()
	for rows := 1; rows <= largest; rows++ {
		for range 2 {
			_, err := p.device.Step(t.Context(), copyToGPU(t, e, randomBatch[int64](t, 1, rows, 2, 3, 0)), 1, func(int) {})
			must(t, err)
		}
	}
	if training := cudasim.Now(); serving.Graphs != 21 || training.Graphs > 48 {
		t.Errorf("got %d graphs for serving and %d for training, want 21 and at most 48", serving.Graphs, training.Graphs)
	}
}

// A graph holds the fields of the layers, so a change to one must select another plan.
func TestChangedLayersAreRecompiled(t *testing.T) {
	e := openGPU(t)
	p, b := newModelPair(t, e, smallCNN, nil), randomBatch[int64](t, 1, 6, 144, 4, 0)
	for i, change := range []func(net []nn.Layer){
		func([]nn.Layer) {},
		func(net []nn.Layer) { net[2].(*nn.BatchNorm).Frozen = true },
		func(net []nn.Layer) { net[8].(*nn.Dropout).P = 0.7 },
		func(net []nn.Layer) { net[0].Params()[0].Role = trainer.Frozen },
		func(net []nn.Layer) {
			*net[1].(*nn.MaxPool2D) = nn.MaxPool2D{Height: 12, Width: 12, Size: 3, Stride: 2, Padding: 1}
		},
	} {
		change(p.host.Net)
		change(p.device.Net)
		for range 2 {
			b.Epoch++
			_, err := p.device.Step(t.Context(), copyToGPU(t, e, b), 1, func(int) {})
			_, hostErr := p.host.Step(t.Context(), b, 1, func(int) {})
			must(t, err, hostErr)
		}
		checkClose(t, fmt.Sprint("gradient after change ", i), readFloats(t, p.device.Params()[0].Grad), p.host.Params()[0].Grad.Host, 1e-4)
	}
}

// In a replayed step, a bad label or pixel is reported for that step, and changes no weight.
func TestReplayedStepRejectsBadBatches(t *testing.T) {
	for _, precision := range []string{"tf32", "bfloat16"} {
		for want, c := range map[string]struct {
			pixel float32
			label int64
		}{"label 4": {0, 4}, "on rank 0 is not finite at step 3": {float32(math.NaN()), 0}} {
			e := openGPU(t)
			model := &gpu.Classifier{Net: smallResNet(), Precision: precision}
			ddp := newDDP(t, e, model, &optim.SGD{}, trainer.Config{})
			step := func(pixel float32, label int64) error {
				pixels := randomFloats(rand.New(rand.NewPCG(1, 1)), 2*144)
				pixels[200] = pixel
				b := newBatch(t, batch.Step{Samples: []int{0, 1}}, batch.Values("image", pixels, 144), batch.Values("label", []int64{1, label}))
				_, err := ddp.Step(t.Context(), copyToGPU(t, e, b))
				return err
			}
			must(t, step(0, 0), step(0, 0), step(0, 0))
			before := readFloats(t, model.Params()[0].Value)
			wantError(t, precision, step(c.pixel, c.label), want)
			if !slices.Equal(readFloats(t, model.Params()[0].Value), before) {
				t.Errorf("%s: the weights have changed after the error %q", precision, want)
			}
		}
	}
}

// A batch that doesn't fit says how much memory it needs, and the model still works on smaller ones.
func TestOutOfMemorySaysWhatTheBatchNeeds(t *testing.T) {
	requireSimulator(t)
	e := openGPU(t)
	p := newModelPair(t, e, func() []nn.Layer { return nn.MLP(1, 1<<15) }, nil)
	small := randomBatch[int64](t, 1, 2, 1, 2, 0)
	for range 2 {
		p.checkLogitsMatch(t, "before the error", e, small)
	}
	_, err := p.device.Step(t.Context(), copyToGPU(t, e, randomBatch[int64](t, 1, 1<<13, 1, 2, 0)), 1, func(int) {})
	if wantError(t, "Step", err, "a batch of 8192 rows needs 2048."); !errors.Is(err, cuda.OutOfMemory) {
		t.Errorf("the error does not wrap OutOfMemory: %v", err)
	}
	_, err = p.device.Step(t.Context(), copyToGPU(t, e, randomBatch[int64](t, 1, 1<<16, 1, 2, 0)), 1, func(int) {})
	wantError(t, "Step", err, "layer fc1: a tensor has 2147483648 values")
	p.checkLogitsMatch(t, "after the error", e, small)
}

// A step that is canceled before the GPU has read its Dropout seeds does not let the next step overwrite them.
func TestStepAfterCanceledStep(t *testing.T) {
	requireSimulator(t)
	e := openGPU(t)
	p := newModelPair(t, e, smallCNN, nil)
	first, second := copyToGPU(t, e, randomBatch[int64](t, 1, 6, 144, 4, 0)), copyToGPU(t, e, randomBatch[int64](t, 2, 6, 144, 4, 0))
	_, err := p.device.Step(t.Context(), first, 1, func(int) {})
	must(t, err, e.Device.Do(func(th *cuda.Thread) error { return th.Pause(th.Compute(), time.Second) }))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := p.device.Step(ctx, first, 1, func(int) { cancel() }); err != nil && !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	_, err = p.device.Step(t.Context(), second, 1, func(int) {})
	if violations := cudasim.Violations(); err != nil || len(violations) > 0 {
		t.Errorf("got the error %v and the violations %q", err, violations)
	}
}

// The verdict of a check waits for the GPU if nothing else has.
func TestVerdictWaitsForTheCheck(t *testing.T) {
	e := openGPU(t)
	values := newGPUFloats(t, e, []float32{0, float32(math.NaN())})
	must(t, e.Device.Do(func(th *cuda.Thread) error { return th.Pause(th.Compute(), 100*time.Millisecond) }))
	verdict, err := values.CheckFinite()
	must(t, err)
	if last, err := verdict(); last != 1 || err != nil {
		t.Errorf("the verdict is %d, %v, want 1", last, err)
	}
}
