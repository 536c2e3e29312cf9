package gpu_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, label string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v, want %q", label, err, want)
	}
}

// pretrainedTensors returns the weights and buffers of a smallCNN after one forward and backward pass on the CPU.
func pretrainedTensors(t *testing.T, e *gpu.Engine) (tensors []trainer.Tensor) {
	host := newModelPair(t, e, smallCNN, nil).host
	_, err := host.Step(t.Context(), randomBatch[int64](t, 1, 8, 144, 4, 0), 1, func(int) {})
	must(t, err)
	for _, p := range host.Params() {
		tensors = append(tensors, trainer.Tensor{Name: p.Name, Shape: p.Shape, Data: p.Value.Host})
	}
	return tensors
}

// checkLogitsMatch checks that the CPU and GPU models compute approximately the same logits for b.
func (p modelPair) checkLogitsMatch(t *testing.T, label string, e *gpu.Engine, b *batch.Batch) {
	t.Helper()
	got, err := p.device.Logits(t.Context(), copyToGPU(t, e, b), []float32{7})
	want, wantErr := p.host.Logits(t.Context(), b, []float32{7})
	must(t, err, wantErr)
	checkClose(t, label, got, want, 1e-4)
}

func TestConcurrentInferenceWithLoadedWeights(t *testing.T) {
	e := openGPU(t)
	p := modelPair{&nn.Classifier{Net: smallCNN()}, &gpu.Classifier{Net: smallCNN(), Precision: "float32"}}
	tensors := pretrainedTensors(t, e)
	must(t, trainer.Load(p.host, tensors), trainer.Load(p.device, tensors))
	b := copyToGPU(t, e, randomBatch[int64](t, 2, 5, 144, 4, 1))
	_, err := p.device.Predict(t.Context(), b, nil)
	wantError(t, "without an Engine", err, "Classifier.Engine")

	p.device.Engine = e
	var clients sync.WaitGroup
	for client := range 3 {
		mine := randomBatch[int64](t, uint64(client), 2+client, 144, 4, 1)
		want, err := p.host.Logits(t.Context(), mine, nil)
		must(t, err)
		mine = copyToGPU(t, e, mine)
		clients.Go(func() {
			for range 5 {
				got, err := p.device.Logits(t.Context(), mine, nil)
				if err != nil {
					t.Error(err)
				}
				checkClose(t, "logits", got, want, 1e-4)
			}
		})
	}
	clients.Wait()

	_, err = p.device.Step(t.Context(), b, 1, func(int) {})
	wantError(t, "Step", err, "trainer.New")
	_, err = (&gpu.Classifier{Net: p.device.Net, Engine: openGPU(t)}).Predict(t.Context(), b, nil)
	wantError(t, "a second Engine", err, "a different Engine")
	p.device.Net = append(p.device.Net, nil)
	_, err = p.device.Predict(t.Context(), b, nil)
	wantError(t, "a nil layer", err, "contains a nil layer")
}

// Each stage of fine-tuning computes the same losses on the GPU as on the CPU, and frees the GPU memory of the
// previous stage's network.
func TestFineTuningMatchesCPU(t *testing.T) {
	e, ctx := openGPU(t), t.Context()
	g, err := nccl.Join(ctx, rendezvous.World{Size: 1, LocalSize: 1}, e)
	must(t, err)
	defer g.Close()
	p := modelPair{&nn.Classifier{Net: smallCNN()}, &gpu.Classifier{Net: smallCNN(), Precision: "float32"}}
	tensors := pretrainedTensors(t, e)
	b := randomBatch[int64](t, 2, 6, 144, 3, 0)
	onGPU := copyToGPU(t, e, b)
	var ddp *trainer.DDP[*batch.Batch]
	for stage, prepare := range []func(m trainer.Model[*batch.Batch], net []nn.Layer){
		func(m trainer.Model[*batch.Batch], _ []nn.Layer) {
			must(t, trainer.Load(m, tensors, "fc2"))
			for _, q := range m.Params() {
				if !strings.HasPrefix(q.Name, "fc2") {
					q.Role = trainer.Frozen
				}
			}
		},
		func(m trainer.Model[*batch.Batch], net []nn.Layer) {
			for _, q := range m.Params() {
				q.Role = trainer.Trained
			}
			net[len(net)-1] = &nn.Linear{Name: "head", In: 16, Out: 3}
		},
		func(m trainer.Model[*batch.Batch], net []nn.Layer) { // only the new head is loaded into host memory
			net[len(net)-1] = &nn.Linear{Name: "fc2", In: 16, Out: 4}
			must(t, trainer.Load(m, tensors))
		},
	} {
		prepare(p.host, p.host.Net)
		prepare(p.device, p.device.Net)
		if stage == 1 {
			_, err := ddp.Step(ctx, onGPU)
			wantError(t, "the old DDP", err, "trainer.New")
		}
		if stage == 2 {
			p.checkLogitsMatch(t, "after Load", e, b)
		}
		cfg := trainer.Config{Seed: 3, KeepWeights: true}
		before := cudasim.Now().Memories
		ddp, err = trainer.New(ctx, g, p.device, &optim.SGD{LR: optim.Constant(0.1)}, cfg)
		must(t, err)
		// New allocates the values and the gradients, and frees the arena.
		if after := cudasim.Now().Memories; stage > 0 && after != before+2-1 && before > 0 {
			t.Errorf("stage %d: %d allocations after New, %d before", stage, after, before)
		}
		must(t, local.Spawn(ctx, 1, func(ctx context.Context, g *local.Group) error {
			host, err := trainer.New(ctx, g, p.host, &optim.SGD{LR: optim.Constant(0.1)}, cfg)
			for i := 0; i < 2 && err == nil; i++ {
				want, hostErr := host.Step(ctx, b)
				got, gpuErr := ddp.Step(ctx, onGPU)
				err = errors.Join(hostErr, gpuErr)
				if !(math.Abs(got-want) <= 1e-4*want) {
					t.Errorf("stage %d: loss %v, want %v", stage, got, want)
				}
			}
			return err
		}).Wait())
	}
	p.host.Net[3], p.device.Net[3] = new(nn.Sequential), new(nn.Sequential)
	p.checkLogitsMatch(t, "without a ReLU", e, b)

	_, err = trainer.New(ctx, g, &nn.Classifier{Net: smallResNet()}, &optim.SGD{}, trainer.Config{})
	wantError(t, "the host's Classifier", err, "gpu.Classifier")
	err = local.Spawn(ctx, 1, func(ctx context.Context, g *local.Group) error {
		_, err := trainer.New(ctx, g, &gpu.Classifier{Net: smallMLP(), Engine: e}, &optim.SGD{}, trainer.Config{})
		return err
	}).Wait()
	wantError(t, "a group on the CPU", err, "nccl.Join")
}

func TestNumericInputsAreConvertedToFloat32(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, func() []nn.Layer { return nn.MLP(2, 3) }, nil)
	for _, image := range []batch.Column{
		batch.Values("image", []int8{1, -2, 3, 4, 5, 6}, 2),
		batch.Values("image", []int64{300, -2, 3, 4, 5, 6}, 2),
		batch.Values("image", []float64{0.5, -2, 3, 4, 5, 6}, 2),
	} {
		for _, padded := range []int{3, 1, 0} {
			p.checkLogitsMatch(t, image.Field.String(), e, newBatch(t, batch.Step{Samples: []int{0, 1, 2}, Padded: padded}, image))
		}
	}
}

func TestNullLabelsAreRejectedExceptInPadding(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, smallMLP, nil)
	host := randomBatch[int64](t, 1, 3, 144, 1, 1)
	b := copyToGPU(t, e, host)
	b.SetNull("label", 2, batch.Null{Row: true}) // a null label is allowed in a padding row
	must(t, p.device.Evaluate(t.Context(), b, new(nn.Score)))
	b.SetNull("label", 1, batch.Null{Row: true})
	const want = `"label" is null in sample 11`
	wantError(t, "Evaluate", p.device.Evaluate(t.Context(), b, new(nn.Score)), want)
	_, err := p.device.Step(t.Context(), b, 1, func(int) {})
	wantError(t, "Step", err, want)
}

// The same batch of booleans is trained on three times, so Dropout's masks depend on the update.
func TestBooleansAndRepeatedBatchesMatchCPU(t *testing.T) {
	e, ctx := openGPU(t), t.Context()
	g, err := nccl.Join(ctx, rendezvous.World{Size: 1, LocalSize: 1}, e)
	must(t, err)
	defer g.Close()
	newNet := func() []nn.Layer { return append([]nn.Layer{&nn.Dropout{P: 0.5}}, nn.MLP(3, 8, 2)...) }
	b := newBatch(t, batch.Step{Samples: []int{4, 5}},
		batch.Values("image", []bool{true, false, true, true, true, false}, 3), batch.Values("label", []int64{0, 1}))
	onGPU := copyToGPU(t, e, b)
	device, err := trainer.New(ctx, g, &gpu.Classifier{Net: newNet()}, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{})
	must(t, err)
	must(t, local.Spawn(ctx, 1, func(ctx context.Context, g *local.Group) error {
		host, err := trainer.New(ctx, g, &nn.Classifier{Net: newNet()}, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{})
		for step := 0; step < 3 && err == nil; step++ {
			want, hostErr := host.Step(ctx, b)
			got, gpuErr := device.Step(ctx, onGPU)
			err = errors.Join(hostErr, gpuErr)
			if !(math.Abs(got-want) <= 1e-4*want) {
				t.Errorf("step %d: loss %v, want %v", step, got, want)
			}
		}
		return err
	}).Wait())
}
