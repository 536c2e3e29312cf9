// Finetune fine-tunes a pretrained ResNet-18 on a directory with one subdirectory of images per class. It validates
// on a fifth of each class, saves checkpoints, and resumes from them.
//
//	go build ./examples/finetune
//	shardfeed launch --nproc 2 -- ./finetune model.safetensors DIR
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

var (
	size = flag.Int("size", 224, "height and width of the model's input")
	gpu  = flag.Bool("gpu", false, "train on one GPU per rank")
)

func main() {
	flag.Parse()
	if flag.NArg() != 2 {
		log.Fatal("usage: finetune [flags] WEIGHTS DIR")
	}
	finetune(context.Background(), flag.Arg(0), flag.Arg(1))
}

func finetune(ctx context.Context, weightsFile, dir string) {
	world, err := rendezvous.FromEnv()
	check(err)
	process, err := backend.Config{GPU: *gpu}.Join(ctx, world)
	check(err)
	defer process.Close()

	heldOut, rest := pipeline.Files(dir, shards.Options{}).SplitByClass(0.2, 0, "label")
	cfg := pipeline.Config{GlobalBatch: 32, Rank: world.Rank, World: world.Size}
	cfg.Images = pipeline.Images{
		Height: *size, Width: *size, Resize: *size * 256 / 224, Planar: true,
		Type: batch.Float32, Mean: []float64{0.485, 0.456, 0.406}, Std: []float64{0.229, 0.224, 0.225},
	}
	validation, err := heldOut.Open(ctx, cfg)
	check(err)
	defer validation.Close()
	cfg.Images.Resize, cfg.Images.Crop, cfg.Images.Flip = 0, "random", true
	cfg.DropLast = true // BatchNorm needs more than one row
	training, err := rest.Open(ctx, cfg)
	check(err)
	defer training.Close()
	classes := training.Classes()["label"]
	classesJSON, err := json.Marshal(classes)
	check(err)

	net := nn.ResNet18(3, *size, *size, len(classes))
	nn.SyncBatchNorm(net, process.Group)
	model := process.Classifier(net)
	weights, err := checkpoint.ReadFile(weightsFile)
	check(err)
	check(trainer.Load(model, weights, "fc")) // all layers except the head

	result, err := loop.Run{
		Data: training, Test: validation, Epochs: 3,
		Model: model, Device: process.Device,
		Optimizer:  &optim.SGD{LR: optim.Constant(0.01), Momentum: 0.9},
		Checkpoint: "finetuned", Keep: 1, Resume: true,
		Notes: map[string]string{"classes": string(classesJSON)},
	}.Train(ctx, process.Group)
	check(err)
	if world.Rank == 0 {
		fmt.Printf("accuracy %.1f %%\n", 100*result.Score.All().Accuracy())
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
