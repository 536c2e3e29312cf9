package suite

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// The ResNet benchmark trains on one fixed batch of random RGB images, with ImageNet's size and number of classes.
const (
	resNetBatchSize = 8
	resNetImageSize = 224
	resNetClasses   = 1000
)

// measureResNet measures the training throughput of ResNet-18, and compares it with PyTorch's if c.Peers is set. Both
// use one thread, so the ratio also compares their CPU time.
func measureResNet(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) (err error) {
	if err := setBLASThreads(1); err != nil {
		return err
	}
	ranks := startGoroutines(ctx, 1, prepareResNet)
	defer func() { err = errors.Join(err, ranks.stop()) }()
	comp := comparison{
		workload: fmt.Sprintf("%d images of %d×%d, 1 thread", resNetBatchSize, resNetImageSize, resNetImageSize),
		measure:  "resnet18", metric: throughputMetric(resNetBatchSize, "samples/s"), subject: ranks.op(0),
	}
	if c.Peers == nil {
		return compare(comp)
	}
	const noDigest = "" // no samples are loaded
	return c.Peers.compareWith(ctx, comp, compare, noDigest, "resnet", "torch",
		"--batch", strconv.Itoa(resNetBatchSize), "--size", fmt.Sprintf("%d,%d", resNetImageSize, resNetImageSize))
}

// prepareResNet is a setupFunc whose only operation is a training step.
func prepareResNet(ctx context.Context, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	r := rand.New(rand.NewPCG(1, 2))
	pixels := make([]uint8, resNetBatchSize*3*resNetImageSize*resNetImageSize)
	for i := range pixels {
		pixels[i] = uint8(r.Uint32())
	}
	samples := r.Perm(resNetBatchSize)
	b, err := batch.From(batch.Step{Samples: samples},
		batch.Values("image", pixels, 3, resNetImageSize, resNetImageSize), batch.Values("label", samples))
	if err != nil {
		return nil, nil, err
	}
	model := &nn.Classifier{Net: nn.ResNet18(3, resNetImageSize, resNetImageSize, resNetClasses)}
	ddp, err := trainer.New(ctx, g, model, &optim.SGD{LR: optim.Constant(0.001), Momentum: 0.9}, trainer.Config{})
	if err != nil {
		return nil, nil, err
	}
	step := repeat(func() error {
		_, err := ddp.Step(ctx, b)
		return err
	})
	return []func(int) error{step}, func() error { return nil }, nil
}
