// Tutorial is the program that PyTorch's DDP tutorials teach: it trains a small CNN on a
// folder of images, validates it after each epoch, and resumes if it was killed. The
// comments give PyTorch's names.
//
//	go build ./examples/tutorial
//	./tutorial [-gpu] [DIR]
//	shardfeed launch --nproc 2 -- ./tutorial [-gpu] [DIR]
//
// DIR/train and DIR/val contain one directory of images per class. Without DIR, the
// program generates images.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"image"
	"image/png"
	"io"
	"io/fs"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	epochs       = 3
	size         = 20 // height and width of the model's input
	globalBatch  = 48 // samples per update, over all ranks
	accumulation = 2  // batches per update
)

var (
	gpu    = flag.Bool("gpu", backend.DefaultGPU, "train on GPUs")
	out    = flag.String("out", "tutorial-run", "directory for checkpoints and generated images")
	logger = log.New(os.Stdout, "", 0)
)

func main() {
	flag.Parse()
	ctx := context.Background()
	world, err := rendezvous.FromEnv() // RANK, WORLD_SIZE, LOCAL_RANK
	check(err)
	config := backend.Config{CPU: !*gpu, GPU: *gpu, Precision: "float32"} // the same losses on CPUs and GPUs
	process, err := config.Join(ctx, world)                               // init_process_group, set_device
	check(err)
	defer process.Close() // destroy_process_group
	if world.Rank != 0 {
		logger.SetOutput(io.Discard)
	}
	dir := flag.Arg(0)
	if dir == "" {
		dir = filepath.Join(*out, "images")
		if world.Rank == 0 {
			generate(dir)
		}
		check(trainer.Barrier(ctx, process.Group)) // barrier
	}

	pool := pinned.NewPool(process.Device, pinned.PoolConfig{})
	defer pool.Close()
	cfg := pipeline.Config{
		Order: "torch", Rank: world.Rank, World: world.Size, // DistributedSampler
		GlobalBatch: globalBatch, Accumulation: accumulation,
		Images: pipeline.Images{Height: size, Width: size, Crop: "center", Planar: true}, // transforms
	}
	cfg.Options.Alloc = pool                                               // pin_memory=True
	trainData, err := pipeline.Open(ctx, filepath.Join(dir, "train"), cfg) // ImageFolder, DataLoader
	check(err)
	defer trainData.Close()
	cfg.Order = "sequential" // shuffle=False
	valData, err := pipeline.Open(ctx, filepath.Join(dir, "val"), cfg)
	check(err)
	defer valData.Close()
	train := pinned.NewFeeder(trainData.Epochs, process.Device, pinned.FeederConfig{}) // .to(device, non_blocking=True)
	defer train.Close()
	val := pinned.NewFeeder(valData.Epochs, process.Device, pinned.FeederConfig{})
	defer val.Close()

	net := nn.CNN(3, size, size, len(trainData.Classes()["label"]))
	model := process.Classifier(nn.SyncBatchNorm(net, process.Group)) // convert_sync_batchnorm, CrossEntropyLoss
	updatesPerEpoch := (trainData.Steps() + accumulation - 1) / accumulation
	sgd := &optim.SGD{
		LR:       optim.StepDecay(0.05, updatesPerEpoch, 0.7), // StepLR
		Clip:     optim.Clip{Norm: 1},                         // clip_grad_norm_
		Momentum: 0.9,
	}
	ddp, err := trainer.New(ctx, process.Group, model, sgd, trainer.Config{}) // DistributedDataParallel
	check(err)

	checkpoints := filepath.Join(*out, "checkpoints")
	var cursor sampler.Cursor                                              // the position in the data
	saved, err := checkpoint.Load(checkpoints, checkpoint.Latest, &cursor) // torch.load
	if !errors.Is(err, fs.ErrNotExist) {
		check(err)
		check(ddp.Restore(ctx, saved.Step, saved.Tensors)) // load_state_dict
		logger.Printf("resumed from %s after update %d", checkpoints, saved.Step)
	}
	epoch, skip, err := trainData.Resume(cursor)
	check(err)

	for b, err := range train.Epochs(ctx, epoch, skip, epochs) { // set_epoch: each epoch has a new shuffle
		check(err)
		endsEpoch := b.Index+1 == trainData.Steps()
		if (b.Index+1)%accumulation != 0 && !endsEpoch {
			_, err := ddp.NoSync(ctx, b) // with no_sync(): loss.backward()
			check(err)
			continue
		}
		loss, err := ddp.Step(ctx, b) // loss.backward, optimizer.step, zero_grad
		check(err)
		logger.Printf("epoch %d, update %d: loss %.6f", b.Epoch, ddp.Steps(), loss)
		if endsEpoch { // before the checkpoint, so that a kill can't skip the validation
			score := validate(ctx, model, val, process.Group)
			logger.Printf("epoch %d, validation: %d of %d correct, loss %.6f", b.Epoch, score.All().Correct, score.All().Rows, score.MeanLoss())
		}
		if world.Rank == 0 {
			tensors, err := ddp.Save() // state_dict of the model and the optimizer
			check(err)
			state := checkpoint.Checkpoint{Step: ddp.Steps(), Tensors: tensors, State: trainData.Cursor(b.Step)}
			check(checkpoint.Save(checkpoints, state, 1)) // torch.save
		}
	}
}

// validate returns the score over all ranks. Each sample counts once.
func validate(ctx context.Context, model backend.Classifier, val *pinned.Feeder, group trainer.Group) nn.Score {
	var score nn.Score
	for b, err := range val.Epoch(ctx, 0, 0) {
		check(err)
		check(model.Evaluate(ctx, b, &score)) // model.eval, no_grad
	}
	score, err := score.Sum(ctx, group) // all_reduce
	check(err)
	return score
}

// generate writes noisy images with a red, green or blue tint to dir, unless dir exists.
func generate(dir string) {
	if _, err := os.Stat(dir); err == nil {
		return
	}
	for split, count := range map[string]int{"train": 107, "val": 25} {
		random := rand.NewPCG(0, uint64(count))
		for n := range count {
			img := image.NewRGBA(image.Rect(0, 0, size, size))
			for i := 0; i < len(img.Pix); i += 4 {
				gray := uint8(random.Uint64() % 200)
				copy(img.Pix[i:], []uint8{gray, gray, gray, 255})
				img.Pix[i+n%3] += 50
			}
			var file bytes.Buffer
			check(png.Encode(&file, img))
			class := filepath.Join(dir+".partial", split, []string{"red", "green", "blue"}[n%3])
			check(os.MkdirAll(class, 0o777))
			check(os.WriteFile(filepath.Join(class, fmt.Sprintf("%03d.png", n)), file.Bytes(), 0o666))
		}
	}
	check(os.Rename(dir+".partial", dir))
}

// check ends this rank after an error. The other ranks notice that, and end too.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
