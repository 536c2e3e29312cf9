// Finetune fine-tunes a pretrained ResNet-18 on a directory of images in two stages, and
// then classifies other images using only the checkpoint.
//
//	go run ./examples/finetune resnet18.safetensors DIR
//
// DIR/train and DIR/val contain one directory of images per class.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

var (
	size   = flag.Int("size", 224, "height and width of the model's input")
	epochs = flag.Int("epochs", 2, "number of epochs per stage")
	out    = flag.String("out", "finetuned", "directory for checkpoints")
)

func main() {
	flag.Parse()
	if flag.NArg() != 2 {
		log.Fatal("usage: finetune [flags] WEIGHTS DIR")
	}
	if err := run(context.Background(), flag.Arg(0), flag.Arg(1)); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, weightsFile, dir string) error {
	if _, err := os.Stat(*out); err == nil {
		return fmt.Errorf("%s already exists; specify a new directory with -out", *out)
	}
	weights, err := checkpoint.ReadFile(weightsFile)
	if err != nil {
		return err
	}
	err = local.Spawn(ctx, 2, func(ctx context.Context, group *local.Group) error {
		return finetune(ctx, group, weights, dir)
	}).Wait()
	if err != nil {
		return err
	}
	return predict(ctx, filepath.Join(dir, "val"))
}

// photos prepares images as those were on which the net was trained.
func photos(crop string) pipeline.Images {
	return pipeline.Images{
		Height: *size, Width: *size, Crop: crop, Planar: true, Type: batch.Float32,
		Mean: []float64{0.485, 0.456, 0.406}, Std: []float64{0.229, 0.224, 0.225},
	}
}

func finetune(ctx context.Context, group trainer.Group, weights []trainer.Tensor, dir string) error {
	cfg := pipeline.Config{GlobalBatch: 16, Rank: group.Rank(), World: group.Size(), Images: photos("center")}
	test, err := pipeline.Open(ctx, filepath.Join(dir, "val"), cfg)
	if err != nil {
		return err
	}
	defer test.Close()
	cfg.Images = photos("random")
	cfg.DropLast = true // BatchNorm needs more than one row on each rank
	data, err := pipeline.Open(ctx, filepath.Join(dir, "train"), cfg)
	if err != nil {
		return err
	}
	defer data.Close()
	names := data.Classes()["label"]

	model := &nn.Classifier{Net: nn.ResNet18(3, *size, *size, len(names))}
	if err := trainer.Load(model, weights, "fc"); err != nil { // all but the head
		return err
	}
	for _, p := range model.Params() {
		if !strings.HasPrefix(p.Name, "fc.") {
			p.Role = trainer.Frozen
		}
	}
	stage := loop.Run{Data: data, Test: test, Epochs: *epochs, Model: model}
	stage.Optimizer = &optim.AdamW{LR: optim.Constant(1e-2)}
	if _, err := stage.Train(ctx, group); err != nil {
		return err
	}

	for _, p := range model.Params() {
		p.Role = trainer.Trained
	}
	stage.Optimizer = &optim.AdamW{LR: optim.Constant(1e-4)}
	stage.Checkpoint = *out
	result, err := stage.Train(ctx, group)
	if err == nil && group.Rank() == 0 {
		fmt.Printf("accuracy %.1f %%\n", 100*result.Score.All().Accuracy())
	}
	return err
}

func predict(ctx context.Context, dir string) error {
	data, err := pipeline.Open(ctx, dir, pipeline.Config{BatchSize: 16, Images: photos("center")})
	if err != nil {
		return err
	}
	defer data.Close()
	names := data.Classes()["label"]

	saved, err := checkpoint.Load(*out, checkpoint.Best, nil)
	if err != nil {
		return err
	}
	model := &nn.Classifier{Net: nn.ResNet18(3, *size, *size, len(names))}
	if err := trainer.Load(model, saved.Tensors); err != nil {
		return err
	}
	for b, err := range data.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		predicted, err := model.Predict(ctx, b, nil)
		if err != nil {
			return err
		}
		for row, class := range predicted {
			fmt.Printf("%s: %s\n", data.File(b.Samples[row]), names[class])
		}
	}
	return nil
}
