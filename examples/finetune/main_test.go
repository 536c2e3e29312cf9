package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// writeImageFolder writes n noisy PNG images to dir, with one subdirectory per class. Images are red in class 0, and green
// in class 1. The classes must be far apart, because the result of so few training steps varies with the CPU's rounding.
func writeImageFolder(t *testing.T, dir string, n int) {
	r := rand.New(rand.NewPCG(uint64(n), 0))
	for i := range n {
		photo := image.NewRGBA(image.Rect(0, 0, 40, 40))
		tint := []int{r.IntN(5), r.IntN(5), r.IntN(5)}
		tint[i%2] += 190
		for at := range photo.Pix {
			photo.Pix[at] = 255 // opaque
			if channel := at % 4; channel < 3 {
				photo.Pix[at] = uint8(tint[channel] + r.IntN(60))
			}
		}
		var file bytes.Buffer
		folder := filepath.Join(dir, fmt.Sprint("class", i%2))
		if err := errors.Join(png.Encode(&file, photo), os.MkdirAll(folder, 0o755)); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(folder, fmt.Sprint(i, ".png")), file.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// writeWeights saves a ResNet with 1000 classes as dir/step-0/model.safetensors.
func writeWeights(t *testing.T, dir string) (weights []trainer.Tensor) {
	err := local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		ddp, err := trainer.New(ctx, g, &nn.Classifier{Net: nn.ResNet18(3, 32, 32, 1000)}, new(optim.SGD), trainer.Config{Seed: 9})
		if err == nil {
			weights, err = ddp.Save()
		}
		return err
	}).Wait()
	if err == nil {
		err = errors.Join(checkpoint.Save(dir, checkpoint.Checkpoint{Tensors: weights}, 0), checkpoint.Unlock(dir))
	}
	if err != nil {
		t.Fatal(err)
	}
	return weights
}

func TestFinetunedModelClassifiesImages(t *testing.T) {
	long.Test(t)
	loadInPyTorch := pytorchCodeInGuide(t)
	t.Chdir(t.TempDir())
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	writeImageFolder(t, "photos", 401) // the last training batch would have one row
	pretrained := writeWeights(t, "pretrained")
	printed, err := os.Create("printed")
	if err != nil {
		t.Fatal(err)
	}
	defer printed.Close()
	defer func(stdout *os.File) { os.Stdout = stdout }(os.Stdout)
	os.Stdout = printed
	*size = 32
	finetune(t.Context(), "pretrained/step-0/model.safetensors", "photos")
	if text, err := os.ReadFile("printed"); err != nil || string(text) != "accuracy 100.0 %\n" {
		t.Errorf("the program printed %q (error %v), want an accuracy of 100 %%", text, err)
	}

	t.Run("PyTorch", func(t *testing.T) { runPyTorch(t, loadInPyTorch+classifyInPyTorch, validationFiles(t, "photos")...) })

	// Training starts from the pretrained weights, so the first layer stays correlated with them. Independent random
	// weights would have a cosine similarity near 0.
	saved, err := checkpoint.Load("finetuned", checkpoint.Latest, nil)
	if err != nil {
		t.Fatal(err)
	}
	var dot, before, after float64
	for i, v := range saved.Tensors[0].Data {
		old := pretrained[0].Data[i]
		dot, before, after = dot+float64(old*v), before+float64(old*old), after+float64(v*v)
	}
	if similarity := dot / math.Sqrt(before*after); similarity < 0.2 || before == after {
		t.Errorf("%s has a cosine similarity of %v to its pretrained values, want from 0.2 to less than 1", saved.Tensors[0].Name, similarity)
	}
}
