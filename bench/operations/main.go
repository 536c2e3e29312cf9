// Command operations repeats one operation of the Go library on one thread, and prints the CPU seconds that a
// repetition takes. The recipes in bench/recipes/operations.py run it, and define the same work for the peers.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

var (
	items    = flag.Int("n", 1, "number of images, rows or samples in a repetition")
	dir      = flag.String("dir", "", "directory of the operation's files")
	duration = flag.Duration("time", time.Second, "minimum CPU time of the measurement")
)

// An operation prepares its input, and returns a function that runs one repetition. g has a single rank.
type operation func(ctx context.Context, g *local.Group, n int) (repeat func() error, err error)

var operations = map[string]operation{
	"resnet18-training":  network(train, nn.ResNet18(3, 224, 224, 1000), 3, 224, 224),
	"resnet18-inference": network(infer, nn.ResNet18(3, 224, 224, 1000), 3, 224, 224),
	"mlp-row":            network(infer, nn.MLP(784, 1024, 1024, 10), 784),
	"max-pool":           maxPool,
	"progressive-jpeg":   decode(pipeline.Images{Height: 224, Width: 224, Crop: "center", Resize: 256}),
	"small-png":          decode(pipeline.Images{}),
	"weighted-order":     weightedOrder,
	"bucketed-order":     bucketedOrder,
	"large-rows":         largeRows,
	"checkpoint-save":    saveCheckpoint,
	"checkpoint-load":    loadCheckpoint,
}

func main() {
	flag.Parse()
	prepare, ok := operations[flag.Arg(0)]
	if !ok {
		log.Fatalf("unknown operation %q; run shardfeed bench --recipes=operations instead", flag.Arg(0))
	}
	runtime.GOMAXPROCS(1)
	if err := nn.SetBLAS("vek", 1); err != nil {
		log.Fatal(err)
	}
	err := local.Spawn(context.Background(), 1, func(ctx context.Context, g *local.Group) error {
		repeat, err := prepare(ctx, g, *items)
		if err != nil {
			return err
		}
		return printCPUTime(repeat)
	}).Wait()
	if err != nil {
		log.Fatal(err)
	}
}

// printCPUTime prints the mean CPU seconds of repeat. The first call fills caches, so it isn't timed.
func printCPUTime(repeat func() error) error {
	if err := repeat(); err != nil {
		return err
	}
	began := pace.CPUTime()
	for count := 1; ; count++ {
		if err := repeat(); err != nil {
			return err
		}
		if used := pace.CPUTime() - began; used > *duration {
			_, err := fmt.Println(used.Seconds() / float64(count))
			return err
		}
	}
}

func generate[T any](n int, next func() T) []T {
	values := make([]T, n)
	for i := range values {
		values[i] = next()
	}
	return values
}

// A networkUse says what a repetition does with a network.
type networkUse int

const (
	infer networkUse = iota // computes the logits
	train                   // makes a step of SGD
)

// network runs net on n inputs of the given shape.
func network(use networkUse, net []nn.Layer, shape ...int) operation {
	return func(ctx context.Context, g *local.Group, n int) (func() error, error) {
		values := n
		for _, size := range shape {
			values *= size
		}
		inputs := batch.Values("image", generate(values, rand.Float32), shape...)
		b, err := batch.From(batch.Step{Samples: rand.Perm(n)}, inputs, batch.Values("label", make([]int64, n)))
		if err != nil {
			return nil, err
		}
		model := &nn.Classifier{Net: net}
		ddp, err := trainer.New(ctx, g, model, &optim.SGD{LR: optim.Constant(0.001)}, trainer.Config{}) // initializes the weights
		var logits []float32
		return func() (err error) {
			if use == train {
				_, err = ddp.Step(ctx, b)
			} else {
				logits, err = model.Logits(ctx, b, logits[:0])
			}
			return err
		}, err
	}
}

// maxPool runs the pooling layer of a ResNet forward and backward.
func maxPool(ctx context.Context, _ *local.Group, n int) (func() error, error) {
	const channels, side = 64, 112
	layer := &nn.MaxPool2D{Height: side, Width: side, Size: 3, Stride: 2, Padding: 1}
	x := nn.Matrix{Rows: n, Cols: channels * side * side, Data: generate(n*channels*side*side, rand.Float32)}
	dy := nn.Matrix{Rows: n, Cols: x.Cols / 4, Data: generate(len(x.Data)/4, rand.Float32)}
	return func() error {
		pass := &nn.Pass{Context: ctx, Train: true}
		if _, err := layer.Forward(pass, x); err != nil {
			return err
		}
		layer.Gradient(dy)
		_, err := layer.Backward(pass, dy)
		return err
	}, nil
}

const batchSize = 64

// decode reads an epoch of the image files in -dir.
func decode(images pipeline.Images) operation {
	return func(ctx context.Context, _ *local.Group, n int) (func() error, error) {
		data, err := pipeline.Open(ctx, *dir, pipeline.Config{BatchSize: batchSize, Workers: 1, Images: images})
		return func() error { return readEpoch(ctx, data, n) }, err
	}
}

// readEpoch reads an epoch, which must have n samples.
func readEpoch(ctx context.Context, data *pipeline.Pipeline, n int) error {
	samples := 0
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		samples += len(b.Samples)
	}
	return checkCount(samples, n)
}

func checkCount(samples, want int) error {
	if samples != want {
		return fmt.Errorf("the epoch has %d samples, expected %d", samples, want)
	}
	return nil
}

func weightedOrder(_ context.Context, _ *local.Group, n int) (func() error, error) {
	weights := generate(n, rand.Float64)
	return visitOrder(n, func() (sampler.Order, error) { return sampler.Weighted(weights, n) }), nil
}

func bucketedOrder(_ context.Context, _ *local.Group, n int) (func() error, error) {
	lengths := generate(n, func() int { return 1 + rand.IntN(512) })
	return visitOrder(n, func() (sampler.Order, error) { return sampler.Bucketed(lengths, 8192) }), nil
}

// visitOrder returns a function that builds an order of n samples, and iterates over an epoch of it.
func visitOrder(n int, build func() (sampler.Order, error)) func() error {
	return func() error {
		order, err := build()
		if err != nil {
			return err
		}
		samples := 0
		for range (sampler.Distributed{Order: order}).Epoch(0, 0) {
			samples++
		}
		return checkCount(samples, n)
	}
}

// decodedImages is a dataset in memory, whose rows have imageBytes each.
type decodedImages []byte

const imageBytes = 3 * 224 * 224

func (d decodedImages) Len() int { return len(d) / imageBytes }

func (d decodedImages) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	layout, err := batch.NewLayout([]batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{imageBytes}}}, len(step.Samples))
	if err != nil {
		return nil, err
	}
	b, err := batch.New(step, layout, nil)
	if err != nil {
		return nil, err
	}
	pixels := b.Column("image").Data
	for row, sample := range step.Samples {
		copy(pixels[row*imageBytes:], d[sample*imageBytes:(sample+1)*imageBytes])
	}
	return b, nil
}

func largeRows(ctx context.Context, _ *local.Group, n int) (func() error, error) {
	images := decodedImages(generate(n*imageBytes, func() byte { return 1 })) // untouched pages would share one physical page
	data, err := pipeline.Own("images", images).Open(ctx, pipeline.Config{BatchSize: batchSize, Workers: 1})
	return func() error { return readEpoch(ctx, data, n) }, err
}

// saveCheckpoint saves n tensors of 1.6 MB to -dir, and removes the previous checkpoint.
func saveCheckpoint(_ context.Context, _ *local.Group, n int) (func() error, error) {
	const values = 400_000
	var c checkpoint.Checkpoint
	for i := range n {
		c.Tensors = append(c.Tensors, trainer.Tensor{Name: fmt.Sprint("layer", i), Shape: []int{values}, Data: generate(values, rand.Float32)})
	}
	return func() error {
		c.Step++
		return checkpoint.Save(*dir, c, 1)
	}, nil
}

func loadCheckpoint(ctx context.Context, g *local.Group, n int) (func() error, error) {
	save, err := saveCheckpoint(ctx, g, n)
	if err != nil {
		return nil, err
	}
	return func() error {
		_, err := checkpoint.Load(*dir, checkpoint.Latest, nil)
		return err
	}, save()
}
