// Chain trains a net on all ranks of a launcher, or alone: on CPUs, or with -tags cuda on
// CUDA streams and NCCL. Each start adds two epochs. The comments give PyTorch's names.
package main

import (
	"context"
	"errors"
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
)

func main() {
	ctx := context.Background()
	process, err := backend.Join(ctx) // init_process_group
	check(err)
	defer process.Close()
	rank := process.Group.Rank()
	pool := pinned.NewPool(process.Device, pinned.PoolConfig{}) // pin_memory=True
	defer pool.Close()

	feed := func(order sampler.Order, read loader.Fetch[*batch.Batch]) *pinned.Feeder {
		share := sampler.Distributed{Order: order, Rank: rank, World: process.Group.Size()}         // DistributedSampler
		plan := batch.Plan{Samples: share.Epoch, Len: share.Len(), Padded: share.Padded(), Size: 8} // BatchSampler
		batches := loader.New(plan, read, loader.Config{Workers: 2})                                // DataLoader
		return pinned.NewFeeder(batches.Epochs, process.Device, pinned.FeederConfig{})              // .to(device) on a CUDA stream
	}
	train := feed(sampler.Torch(60), points(0, pool))
	defer train.Close()
	test := feed(sampler.Sequential(25), points(60, pool))
	defer test.Close()

	model := process.Classifier(nn.MLP(2, 16, 3))
	sgd := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9}
	ddp, err := trainer.New(ctx, process.Group, model, sgd, trainer.Config{}) // DistributedDataParallel
	check(err)
	done := 0 // epochs
	saved, err := checkpoint.Load("chain-checkpoints", checkpoint.Latest, &done)
	if !errors.Is(err, fs.ErrNotExist) {
		check(err)
		check(ddp.Restore(ctx, saved.Step, saved.Tensors)) // load_state_dict
	}

	for epoch := done; epoch < done+2; epoch++ {
		for b, err := range train.Epoch(ctx, epoch, 0) { // set_epoch: a new shuffle
			check(err)
			loss, err := ddp.Step(ctx, b) // backward, all-reduce, optimizer.step
			check(err)
			fmt.Printf("rank %d, epoch %d, step %d: loss %.6f, samples %v\n", rank, epoch, b.Index, loss, b.Samples)
		}
		if rank == 0 {
			tensors, err := ddp.Save() // state_dict
			check(err)
			check(checkpoint.Save("chain-checkpoints", checkpoint.Checkpoint{Step: ddp.Steps(), Tensors: tensors, State: epoch + 1}, 1))
		}
	}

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
