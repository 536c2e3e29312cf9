package selftest

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// The models are tiny. Among many values, rounding would flip some ReLU or maximum, and a
// healthy GPU would differ from the CPU.
const (
	side        = 6
	channels    = 3
	imageSize   = channels * side * side
	classes     = 4
	rowsPerRank = 7
	steps       = 4
	tolerance   = 1e-4
)

var alone = rendezvous.World{Size: 1, LocalSize: 1}

// trial is a model that is trained on both the GPU and the CPU.
type trial struct {
	name      string
	net       []nn.Layer
	optimizer trainer.Optimizer
}

func sgd() trainer.Optimizer {
	return &optim.SGD{LR: optim.Constant(0.05), Momentum: 0.9, Nesterov: true, WeightDecay: 0.1}
}

func conv(name string) nn.Layer {
	return &nn.Conv2D{Name: name, In: channels, Out: channels, Height: side, Width: side, Kernel: 3, Padding: 1}
}

// layerTrial puts a convolution before a layer, so that its backward pass runs too.
func layerTrial(name string, layer nn.Layer, outputs int) trial {
	return trial{name, []nn.Layer{conv("first"), layer, &nn.Linear{Name: "last", In: outputs, Out: classes}}, sgd()}
}

func batchNormTrial() trial {
	return layerTrial("BatchNorm", &nn.BatchNorm{Name: "norm", Channels: channels}, imageSize)
}

// trials returns new models. Each adds a few kernels to those before it, so the first that
// fails names the cause.
func trials() []trial {
	// With the usual Eps, AdamW would magnify the rounding of gradients near 0.
	adamW := &optim.AdamW{LR: optim.Constant(0.01), Eps: 1e-3, WeightDecay: 0.5, Clip: optim.Clip{Norm: 0.1}}
	return []trial{
		{"Linear, cross-entropy or SGD", nn.MLP(imageSize, classes), sgd()},
		{"AdamW or clipping", nn.MLP(imageSize, classes), adamW},
		layerTrial("Conv2D", conv("second"), imageSize),
		layerTrial("ReLU", new(nn.ReLU), imageSize),
		layerTrial("Dropout", &nn.Dropout{P: 0.3}, imageSize),
		layerTrial("Residual", &nn.Residual{Main: []nn.Layer{conv("second")}}, imageSize),
		layerTrial("MaxPool2D", &nn.MaxPool2D{Height: side, Width: side, Size: 3, Stride: 2, Padding: 1}, imageSize/4),
		layerTrial("GlobalAvgPool", &nn.GlobalAvgPool{Height: side, Width: side}, channels),
		batchNormTrial(),
	}
}

// checkKernels runs every kernel. It needs neither NCCL nor the other ranks.
func (t *tester) checkKernels(ctx context.Context, r *Result) (err error) {
	group, err := nccl.Join(ctx, alone, t.engine)
	if err != nil {
		return err
	}
	defer cli.Closing(&err, group.Close)
	onCPU := trials()
	for i, onGPU := range trials() {
		if _, err := t.compareTraining(ctx, group, onGPU, onCPU[i]); err != nil {
			return fmt.Errorf("test of %s failed (using %s for matrix multiplication): %w", onGPU.name, t.engine.BLAS, err)
		}
	}
	r.Found = "all results match the CPU; matrix multiplication uses " + t.engine.BLAS
	return t.checkOtherKernels()
}

// checkOtherKernels runs what the trials may leave out: the product without cuBLAS, the
// conversions of bfloat16, and a search that finds a NaN.
func (t *tester) checkOtherKernels() error {
	// Each row of the table has an input or an output.
	const width = 5
	table := trainer.OnDevice(t.engine, t.device.Addr, 6*width)
	row := func(i int) trainer.Floats { return table.Slice(i*width, (i+1)*width) }
	input, product, narrow, rounded, overflows := row(0), row(1), row(2), row(3), row(4)
	values := make([]float32, table.Len())
	copy(values, []float32{1, -2, 3, 259, 257})
	values[len(values)-1] = float32(math.NaN())
	if err := table.Write(values); err != nil {
		return err
	}
	kernels := t.engine.Kernels()
	err := t.engine.Device.Do(func(thread *cuda.Thread) error {
		stream := thread.Compute()
		// The first product is stored, and the second is added to it. Both are 2×2.
		return cmp.Or(
			kernels.Launch2(thread, stream, "gemm", 2, 2, product.Addr(), input.Addr(), input.Addr(), 2, 0, 1, 0),
			kernels.Launch2(thread, stream, "gemm", 2, 2, product.Addr(), input.Addr(), input.Addr(), 2, 1, 0, 1),
			kernels.Launch(thread, stream, "to_bf16", width, narrow.Addr(), input.Addr(), overflows.Addr()),
			kernels.Launch(thread, stream, "from_bf16", width, rounded.Addr(), narrow.Addr(), narrow.Addr(), overflows.Addr()))
	})
	if err != nil {
		return err
	}
	if err := compare(product, []float32{15, 260, 260, 134175, 0}, 0); err != nil {
		return fmt.Errorf("gemm: %w", err)
	}
	if err := compare(rounded, []float32{1, -2, 3, 260, 256}, 0); err != nil {
		return fmt.Errorf("bfloat16: %w", err)
	}
	verdict, err := table.CheckFinite()
	if err != nil {
		return err
	}
	last, err := verdict()
	if err == nil && last != len(values)-1 {
		return fmt.Errorf("the NaN check returned index %d on the GPU, but %d on the CPU", last, len(values)-1)
	}
	return err
}

// checkTraining trains on all ranks together.
func (t *tester) checkTraining(ctx context.Context, r *Result) error {
	onGPUs := batchNormTrial()
	onGPUs.net = nn.SyncBatchNorm(onGPUs.net, t.group)
	step, err := t.compareTraining(ctx, t.group, onGPUs, batchNormTrial())
	if err != nil {
		return err
	}
	r.Found = fmt.Sprintf("%d training steps match the CPU; %v per step", steps, step.Round(time.Microsecond))
	r.Speeds = map[string]float64{"step_seconds": step.Seconds()}
	return nil
}

// compareTraining trains a model on the GPUs of a group, and its twin on the CPU with the
// rows of all ranks. It returns the time of the GPUs' fastest step.
func (t *tester) compareTraining(ctx context.Context, group trainer.Group, onGPU, onCPU trial) (time.Duration, error) {
	mine, mineErr := randomBatch(group.Rank()*rowsPerRank, rowsPerRank)
	all, allErr := randomBatch(0, group.Size()*rowsPerRank)
	if err := cmp.Or(mineErr, allErr); err != nil {
		return 0, err
	}
	if err := t.upload(ctx, mine.Slab); err != nil {
		return 0, err
	}
	uploaded := &batch.Batch{Step: mine.Step, Layout: mine.Layout, Addr: t.device.Addr}
	model := &gpu.Classifier{Net: onGPU.net}
	got, step, err := train(ctx, group, model, onGPU.optimizer, uploaded)
	if err != nil {
		return 0, err
	}
	twin := &nn.Classifier{Net: onCPU.net}
	var want []float64
	err = local.Spawn(ctx, 1, func(ctx context.Context, cpu *local.Group) (err error) {
		want, _, err = train(ctx, cpu, twin, onCPU.optimizer, all)
		return err
	}).Wait()
	if err != nil {
		return 0, err
	}
	if !slices.EqualFunc(got, want, func(a, b float64) bool { return near(a, b, tolerance) }) {
		return 0, fmt.Errorf("loss mismatch: got %.5g on the GPU, but %.5g on the CPU", got, want)
	}
	for i, param := range model.Params() {
		if err := compare(param.Value, twin.Params()[i].Value.Host, tolerance); err != nil {
			return 0, fmt.Errorf("%s: %w", param.Name, err)
		}
	}
	return step, nil
}

// train makes a few steps with one batch, and evaluates it. It returns all their losses, and
// the time of the fastest step.
func train(ctx context.Context, group trainer.Group, model backend.Classifier, optimizer trainer.Optimizer, b *batch.Batch) (losses []float64, best time.Duration, err error) {
	ddp, err := trainer.New(ctx, group, model, optimizer, trainer.Config{})
	if err != nil {
		return nil, 0, err
	}
	best = math.MaxInt64
	for epoch := range steps {
		b.Epoch = epoch // so that Dropout draws new masks
		start := time.Now()
		loss, err := ddp.Step(ctx, b)
		if err != nil {
			return nil, 0, err
		}
		best = min(best, time.Since(start))
		losses = append(losses, loss)
	}
	var score nn.Score
	if err := model.Evaluate(ctx, b, &score); err != nil {
		return nil, 0, err
	}
	score, err = score.Sum(ctx, group)
	return append(losses, score.MeanLoss()), best, err
}

// randomBatch returns the samples from first on. A sample is the same in every batch.
func randomBatch(first, rows int) (*batch.Batch, error) {
	var step batch.Step
	var pixels, labels []uint8
	for sample := first; sample < first+rows; sample++ {
		random := rand.NewPCG(uint64(sample), 1)
		for range imageSize {
			pixels = append(pixels, uint8(random.Uint64()))
		}
		labels = append(labels, uint8(sample%classes))
		step.Samples = append(step.Samples, sample)
	}
	return batch.From(step, batch.Values("image", pixels, channels, side, side), batch.Values("label", labels))
}
