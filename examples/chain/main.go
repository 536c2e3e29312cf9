// Chain trains a net on all ranks of a launcher, or alone: on CPUs, or with -gpu on
// CUDA streams and NCCL. Each start resumes after the last step, even within an epoch or on
// other ranks, until the run has had 4 epochs. The comments give PyTorch's names.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	epochs = 4
	folder = "chain-run" // for the checkpoints
)

func main() {
	stop := flag.Int("stop", 0, "stop after this many total steps, to simulate a killed run")
	gpu := flag.Bool("gpu", backend.DefaultGPU, "train on GPUs")
	flag.Parse()
	ctx := context.Background()
	world, err := rendezvous.FromEnv()
	check(err)
	process, err := backend.Config{CPU: !*gpu, GPU: *gpu}.Join(ctx, world) // init_process_group
	check(err)
	defer process.Close()
	rank := process.Group.Rank()
	pool := pinned.NewPool(process.Device, pinned.PoolConfig{}) // pin_memory=True
	defer pool.Close()

	// DistributedSampler and BatchSampler. A step has the same 24 samples on any number of ranks.
	share := sampler.Distributed{Order: sampler.Torch(60), Rank: rank, World: world.Size, Global: 24}
	batches := loader.New(share.Batches(), points(0, pool), loader.Config{})         // DataLoader
	train := pinned.NewFeeder(batches.Epochs, process.Device, pinned.FeederConfig{}) // .to(device) on a CUDA stream
	defer train.Close()

	model := process.Classifier(nn.MLP(2, 16, 3))
	sgd := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}
	ddp, err := trainer.New(ctx, process.Group, model, sgd, trainer.Config{}) // DistributedDataParallel
	check(err)
	var cursor sampler.Cursor // the start, unless there is a checkpoint
	saved, err := checkpoint.Load(folder, checkpoint.Latest, &cursor)
	if !errors.Is(err, fs.ErrNotExist) {
		check(err)
		check(ddp.Restore(ctx, saved.Step, saved.Tensors)) // load_state_dict
	}
	at, err := share.Resume(cursor)
	check(err)

	for b, err := range train.Epochs(ctx, at.Epoch, at.Step, epochs) { // set_epoch: each has a new shuffle
		check(err)
		loss, err := ddp.Step(ctx, b) // backward, all-reduce, optimizer.step
		check(err)
		fmt.Printf("rank %d, epoch %d, step %d: loss %.6f, samples %v\n", rank, b.Epoch, b.Index, loss, b.Samples)
		if rank == 0 {
			tensors, err := ddp.Save() // state_dict
			check(err)
			check(checkpoint.Save(folder, checkpoint.Checkpoint{Step: ddp.Steps(), Tensors: tensors, State: share.CursorAfter(b.Step)}, 1))
		}
		if ddp.Steps() == *stop {
			return
		}
	}

	share.Order = sampler.Sequential(25)
	batches = loader.New(share.Batches(), points(60, pool), loader.Config{})
	test := pinned.NewFeeder(batches.Epochs, process.Device, pinned.FeederConfig{})
	defer test.Close()
	var score nn.Score
	for b, err := range test.Epoch(ctx, 0, 0) {
		check(err)
		check(model.Evaluate(ctx, b, &score)) // leaves out padding, so each sample counts once
	}
	score, err = score.Sum(ctx, process.Group) // all_reduce
	check(err)
	fmt.Printf("rank %d, test on %s: loss %.6f, %d of %d correct\n", rank, process.Name, score.MeanLoss(), score.All().Correct, score.All().Rows)
}

// points is the Dataset, from point number first on. A point lies on one of three arcs, its label.
func points(first int, pool *pinned.Pool) loader.Fetch[*batch.Batch] {
	return func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		var inputs []float32
		var labels []int64
		for _, sample := range step.Samples {
			n := first + sample
			y, x := math.Sincos(float64(n%3*2) + math.Sin(float64(n)))
			inputs = append(inputs, float32(x), float32(y))
			labels = append(labels, int64(n%3))
		}
		b, err := batch.From(step, batch.Values("image", inputs, 2), batch.Values("label", labels)) // collate_fn
		if err != nil {
			return nil, err
		}
		return b.Move(pool)
	}
}

// check ends this rank after an error. The other ranks notice that, and end too.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
