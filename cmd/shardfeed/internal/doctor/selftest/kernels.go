package selftest

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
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

// The test models are deliberately tiny. In a large model, rounding errors would change the outcome of some ReLU or
// max pooling comparison, and even a healthy GPU would disagree with the CPU.
const (
	side        = 6
	channels    = 3
	imageSize   = channels * side * side
	classes     = 4
	rowsPerRank = 7
	steps       = 4
)

// precision is a number format, and the relative error that its results may have.
type precision struct {
	name      string
	tolerance float64
}

var (
	float32Precision = precision{"float32", 1e-4}
	precisions       = []precision{float32Precision, {"tf32", 3e-3}, {"bfloat16", 1e-2}}
)

var singleRankWorld = rendezvous.World{Size: 1, LocalSize: 1}

// testCase is a model and optimizer that are run on both the GPU and the CPU to compare the results.
type testCase struct {
	name      string
	net       []nn.Layer
	optimizer trainer.Optimizer
}

func sgd() trainer.Optimizer {
	return &optim.SGD{LR: optim.Constant(0.05), Momentum: 0.9, Nesterov: true, WeightDecay: 0.1}
}

func batchNormTestCase() testCase {
	return testCase{"BatchNorm", []nn.Layer{
		&nn.Conv2D{Name: "first", In: channels, Out: channels, Height: side, Width: side, Kernel: 3, Padding: 1},
		&nn.BatchNorm{Name: "norm", Channels: channels},
		&nn.Linear{Name: "last", In: imageSize, Out: classes},
	}, sgd()}
}

// newTestCases returns a fresh set of models that test the loss, the optimizers and the replay of CUDA graphs.
func newTestCases() []testCase {
	// With the default Eps, AdamW would amplify rounding errors in gradients near 0.
	adamW := &optim.AdamW{LR: optim.Constant(0.01), Eps: 1e-3, WeightDecay: 0.5, Clip: optim.Clip{Norm: 0.1}}
	return []testCase{
		{"cross-entropy or SGD", nn.MLP(imageSize, classes), sgd()},
		{"AdamW or clipping", nn.MLP(imageSize, classes), adamW},
		batchNormTestCase(),
	}
}

// checkKernels runs every GPU kernel in each precision that the GPU supports, and verifies the results. It does not
// require NCCL or the other ranks.
func (t *tester) checkKernels(ctx context.Context, r *Result) (err error) {
	group, err := nccl.Join(ctx, singleRankWorld, t.engine)
	if err != nil {
		return err
	}
	defer cli.CaptureClose(&err, group.Close)
	convolver, err := t.engine.CuDNN()
	if err != nil {
		convolver = fmt.Sprintf("matrix multiplication (%v)", err)
	}
	libraries := fmt.Sprintf("matrix multiplication uses %s, and convolution uses %s", t.engine.BLAS, convolver)
	var tested []string
	untested := ""
	for _, p := range precisions {
		if err := t.engine.CheckPrecision(p.name); err != nil {
			untested = fmt.Sprintf("; %s was not tested: %v", p.name, err)
			continue
		}
		if err := t.checkPrecision(ctx, group, p); err != nil {
			return fmt.Errorf("in %s: %w; %s", p.name, err, libraries)
		}
		tested = append(tested, p.name)
	}
	r.Found = fmt.Sprintf("all results in %s match the CPU; %s%s", strings.Join(tested, ", "), libraries, untested)
	return t.checkOtherKernels()
}

func (t *tester) checkPrecision(ctx context.Context, group trainer.Group, p precision) error {
	if err := t.checkLayers(ctx, p); err != nil {
		return err
	}
	onCPU := newTestCases()
	for i, onGPU := range newTestCases() {
		if _, err := t.compareTraining(ctx, group, p, onGPU, onCPU[i]); err != nil {
			return fmt.Errorf("test of training with %s failed: %w", onGPU.name, err)
		}
	}
	return t.checkPlainKernels(p)
}

// checkPlainKernels tests the kernels that replace cuDNN and cuBLAS, which the layers use only if a library is missing
// or refuses a shape. With a window of one pixel, fold converts 8 floats to the precision, and unfold copies them.
// gemm then multiplies them, as a 2×4 matrix, with their transpose.
func (t *tester) checkPlainKernels(p precision) error {
	const width = 8
	suffix, words := "", 2
	if p.name == "bfloat16" {
		suffix, words = "_bf16", 1
	}
	table := trainer.OnDevice(t.engine, t.device.Addr, 4*width)
	row := func(i int) trainer.Floats { return table.Slice(i*width, (i+1)*width) }
	input, folded, unfolded, product := row(0), row(1).Addr(), row(2).Addr(), row(3).Slice(0, 4)
	if err := cmp.Or(input.Write([]float32{1, -2, 3, 4, 5, 6, -7, 8}), product.Write([]float32{1, 1, 1, 1})); err != nil {
		return err
	}
	set := t.engine.Kernels()
	err := t.engine.Device.Do(func(thread *cuda.Thread) error {
		stream := thread.Compute()
		return cmp.Or(
			set.LaunchFlat(thread, stream, "fold"+suffix, words, folded, input.Addr(), 1, 1, 1, 1, 0, 1, 1, words),
			set.LaunchFlat(thread, stream, "unfold"+suffix, words, unfolded, folded, 1, 1, 1, 1, 0, 1, 1, words),
			set.LaunchFlat(thread, stream, "gemm"+suffix, 4, product.Addr(), unfolded, unfolded, 2, 4, 1, 1, 4, true, true, 2, 2, 4))
	})
	if err == nil {
		err = compare(product, []float32{31, 5, 5, 175}, 0)
	}
	if err != nil {
		return fmt.Errorf("test of fold, unfold and gemm failed: %w", err)
	}
	return nil
}

// checkOtherKernels tests the GPU kernels that training the test models does not cover: the conversion of gradients
// to bfloat16, and NaN detection.
func (t *tester) checkOtherKernels() error {
	// Each row of the table holds one kernel input or output.
	const width = 5
	table := trainer.OnDevice(t.engine, t.device.Addr, 5*width)
	row := func(i int) trainer.Floats { return table.Slice(i*width, (i+1)*width) }
	input, narrow, rounded, overflows := row(0), row(1), row(2), row(3)
	values := make([]float32, table.Len())
	copy(values, []float32{1, -2, 3, 259, 257})
	values[len(values)-1] = float32(math.NaN())
	if err := table.Write(values); err != nil {
		return err
	}
	set := t.engine.Kernels()
	err := t.engine.Device.Do(func(thread *cuda.Thread) error {
		return cmp.Or(
			set.LaunchFlat(thread, thread.Compute(), "to_bf16", width, narrow.Addr(), input.Addr(), overflows.Addr()),
			set.LaunchFlat(thread, thread.Compute(), "from_bf16", width, rounded.Addr(), narrow.Addr(), narrow.Addr(), overflows.Addr()))
	})
	if err != nil {
		return err
	}
	if err := compare(rounded, []float32{1, -2, 3, 260, 256}, 0); err != nil {
		return fmt.Errorf("bfloat16: %w", err)
	}
	waitForResult, err := table.CheckFinite()
	if err != nil {
		return err
	}
	last, err := waitForResult()
	if err == nil && last != len(values)-1 {
		return fmt.Errorf("the NaN check returned index %d on the GPU, but %d on the CPU", last, len(values)-1)
	}
	return err
}

// checkTraining trains a small model across all ranks and compares the result with training on the CPU.
func (t *tester) checkTraining(ctx context.Context, r *Result) error {
	onGPUs := batchNormTestCase()
	onGPUs.net = nn.SyncBatchNorm(onGPUs.net, t.group)
	step, err := t.compareTraining(ctx, t.group, float32Precision, onGPUs, batchNormTestCase())
	if err != nil {
		return err
	}
	r.Found = fmt.Sprintf("%d training steps match the CPU; %v per step", steps, step.Round(time.Microsecond))
	r.Speeds = map[string]float64{"step_seconds": step.Seconds()}
	return nil
}

// compareTraining trains onGPU across the GPUs in group, and trains the equivalent model onCPU on the combined batch
// of all ranks. It returns the duration of the fastest GPU step, or an error if the losses or parameters differ.
func (t *tester) compareTraining(ctx context.Context, group trainer.Group, p precision, onGPU, onCPU testCase) (time.Duration, error) {
	localBatch, localErr := randomBatch(group.Rank()*rowsPerRank, rowsPerRank)
	globalBatch, globalErr := randomBatch(0, group.Size()*rowsPerRank)
	if err := cmp.Or(localErr, globalErr); err != nil {
		return 0, err
	}
	uploaded, err := t.uploadBatch(ctx, localBatch)
	if err != nil {
		return 0, err
	}
	model := &gpu.Classifier{Net: onGPU.net, Precision: p.name}
	got, step, err := train(ctx, group, model, onGPU.optimizer, uploaded)
	if err != nil {
		return 0, err
	}
	cpuModel := &nn.Classifier{Net: onCPU.net}
	var want []float64
	err = local.Spawn(ctx, 1, func(ctx context.Context, cpu *local.Group) (err error) {
		want, _, err = train(ctx, cpu, cpuModel, onCPU.optimizer, globalBatch)
		return err
	}).Wait()
	if err != nil {
		return 0, err
	}
	if !slices.EqualFunc(got, want, func(a, b float64) bool { return isClose(a, b, p.tolerance) }) {
		return 0, fmt.Errorf("loss mismatch: got %.5g on the GPU, but %.5g on the CPU", got, want)
	}
	for i, param := range model.Params() {
		if err := compare(param.Value, cpuModel.Params()[i].Value.Host, p.tolerance); err != nil {
			return 0, fmt.Errorf("%s: %w", param.Name, err)
		}
	}
	return step, nil
}

// uploadBatch copies b to t.device, and returns the copy.
func (t *tester) uploadBatch(ctx context.Context, b *batch.Batch) (*batch.Batch, error) {
	return &batch.Batch{Step: b.Step, Layout: b.Layout, Addr: t.device.Addr}, t.upload(ctx, b.Slab)
}

// train runs a few training steps on batch b and then evaluates the model on the same batch. It returns the loss of
// each step followed by the evaluation loss, and the duration of the fastest step.
func train(
	ctx context.Context,
	group trainer.Group,
	model backend.Classifier,
	optimizer trainer.Optimizer,
	b *batch.Batch,
) (losses []float64, fastestStep time.Duration, err error) {
	ddp, err := trainer.New(ctx, group, model, optimizer, trainer.Config{})
	if err != nil {
		return nil, 0, err
	}
	fastestStep = math.MaxInt64
	for epoch := range steps {
		b.Epoch = epoch // so that Dropout uses a different mask in each step
		start := time.Now()
		loss, err := ddp.Step(ctx, b)
		if err != nil {
			return nil, 0, err
		}
		fastestStep = min(fastestStep, time.Since(start))
		losses = append(losses, loss)
	}
	var score nn.Score
	if err := model.Evaluate(ctx, b, &score); err != nil {
		return nil, 0, err
	}
	score, err = score.Sum(ctx, group)
	return append(losses, score.MeanLoss()), fastestStep, err
}

// randomBatch returns a batch of pseudorandom images with the sample indices [first, first+rows). Each image and
// label depends only on its index.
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
