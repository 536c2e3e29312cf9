package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// A gpuTask describes a loop that bench/recipes/gpu.py measures. It mirrors the class Task in that file.
type gpuTask struct {
	Model   string // "mlp", "resnet18" or "resnet34"; if empty, a step only copies a batch to the device
	Rows    int    // the batch size
	Shape   []int  // the shape of a row, whose values are bytes
	Classes int
	Tuned   bool   // whether the model computes in bfloat16 instead of the default precision
	Folder  string // a directory of image files; if empty, every step uses the same random batch
}

// A gpuRequest asks for steps of a task.
type gpuRequest struct {
	Task  gpuTask
	CPU   bool // runs the task without a GPU and ignores Tuned, for the tests of the recipes
	Skip  int  // the number of batches to discard before the steps
	Steps int
}

// serveGPURequests is the Go side of the GPU recipes. It reads JSON requests from in until the input ends. Once the
// device has finished a request's steps, it writes a JSON string to out: the error's text, or "" on success. The
// recipes time these round trips. A task is set up by its first request, and keeps its state for later ones.
func serveGPURequests(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	loops := map[string]*gpuLoop{}
	defer func() {
		for _, loop := range loops {
			err = errors.Join(err, loop.close())
		}
	}()
	serve := func(r gpuRequest) error {
		key := fmt.Sprint(r.Task)
		if loops[key] == nil {
			loops[key] = new(gpuLoop)
			if err := loops[key].open(ctx, r.Task, r.CPU); err != nil {
				return err
			}
		}
		return loops[key].run(ctx, r.Skip, r.Steps)
	}
	requests, replies := json.NewDecoder(in), json.NewEncoder(out)
	for requests.More() {
		var r gpuRequest
		if err := requests.Decode(&r); err != nil {
			return fmt.Errorf("invalid request: %w", err)
		}
		if err := serve(r); err != nil {
			return errors.Join(err, replies.Encode(err.Error()))
		}
		if err := replies.Encode(""); err != nil {
			return err
		}
	}
	return nil
}

// A gpuLoop is the state of a gpuTask.
type gpuLoop struct {
	device   pinned.Device
	next     func() (*batch.Batch, error, bool) // returns the next batch, in device memory
	ddp      *trainer.DDP[*batch.Batch]         // nil if the task has no model
	cleanups []func() error
}

// open sets up task. The caller must close l, even if open fails.
func (l *gpuLoop) open(ctx context.Context, task gpuTask, useCPU bool) error {
	config := backend.Config{CPU: useCPU, GPU: !useCPU}
	if task.Tuned && !useCPU {
		config.Precision = "bfloat16"
	}
	process, err := config.Join(ctx, rendezvous.World{Size: 1, LocalSize: 1})
	if err != nil {
		return err
	}
	l.device = process.Device
	pool := pinned.NewPool(l.device, pinned.PoolConfig{})
	l.cleanups = append(l.cleanups, process.Close, pool.Close)

	source, err := l.openSource(ctx, task, pool)
	if err != nil {
		return err
	}
	feeder := pinned.NewFeeder(source, l.device, pinned.FeederConfig{})
	next, stop := iter.Pull2(feeder.Epochs(ctx, 0, 0, math.MaxInt32))
	l.next = next
	l.cleanups = append(l.cleanups, func() error {
		stop()
		return feeder.Close()
	})
	if task.Model == "" {
		return nil
	}
	if task.Folder == "" {
		resident, err, ok := next() // the batch stays on the device, because the Feeder is never advanced again
		l.next = func() (*batch.Batch, error, bool) { return resident, err, ok }
	}
	net, err := task.layers()
	if err != nil {
		return err
	}
	sgd := &optim.SGD{LR: optim.Constant(0.01), Momentum: 0.9}
	l.ddp, err = trainer.New(ctx, process.Group, process.Classifier(net), sgd, trainer.Config{})
	return err
}

// openSource returns an endless source of task's batches, in memory from pool.
func (l *gpuLoop) openSource(ctx context.Context, task gpuTask, pool *pinned.Pool) (pinned.Source, error) {
	if task.Folder != "" {
		images := pipeline.Images{Height: task.Shape[1], Width: task.Shape[2], Crop: "random", Flip: true, Planar: true}
		config := pipeline.Config{BatchSize: task.Rows, DropLast: true, Images: images}
		config.Alloc = pool
		data, err := pipeline.Open(ctx, task.Folder, config)
		if err != nil {
			return nil, err
		}
		l.cleanups = append(l.cleanups, data.Close)
		return data.Epochs, nil
	}
	b, err := task.randomBatch(pool)
	if err != nil {
		return nil, err
	}
	l.cleanups = append(l.cleanups, func() error {
		b.Release()
		return nil
	})
	return func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for yield(b, nil) {
			}
		}
	}, nil
}

// run discards skip batches, makes the given number of steps, and waits until the device has finished them.
func (l *gpuLoop) run(ctx context.Context, skip, steps int) error {
	for i := range skip + steps {
		b, err, ok := l.next()
		if !ok {
			return errors.New("the data has no more batches")
		}
		if err != nil {
			return err
		}
		if i < skip || l.ddp == nil {
			continue
		}
		if _, err := l.ddp.Step(ctx, b); err != nil {
			return err
		}
	}
	if gpu, ok := l.device.(*cuda.Device); ok {
		return gpu.Sync(ctx)
	}
	return nil
}

func (l *gpuLoop) close() (err error) {
	for _, cleanup := range slices.Backward(l.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

func (t gpuTask) rowBytes() int {
	n := 1
	for _, size := range t.Shape {
		n *= size
	}
	return n
}

func (t gpuTask) layers() ([]nn.Layer, error) {
	switch t.Model {
	case "mlp":
		return nn.MLP(t.rowBytes(), 512, t.Classes), nil
	case "resnet18":
		return nn.ResNet18(t.Shape[0], t.Shape[1], t.Shape[2], t.Classes), nil
	case "resnet34":
		return nn.ResNet34(t.Shape[0], t.Shape[1], t.Shape[2], t.Classes), nil
	}
	return nil, fmt.Errorf("unknown model %q; valid models are mlp, resnet18 and resnet34", t.Model)
}

// randomBatch returns a batch of random pixels with labels, in memory from pool.
func (t gpuTask) randomBatch(pool *pinned.Pool) (*batch.Batch, error) {
	pixels, labels := make([]uint8, t.Rows*t.rowBytes()), make([]int64, t.Rows)
	rand.NewChaCha8([32]byte{}).Read(pixels)
	for i := range labels {
		labels[i] = int64(i % t.Classes)
	}
	b, err := batch.From(batch.Step{Samples: rand.Perm(t.Rows)}, batch.Values("image", pixels, t.Shape...), batch.Values("label", labels))
	if err != nil {
		return nil, err
	}
	return b.Move(pool)
}
