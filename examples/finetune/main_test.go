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
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// writeImageFolder writes n noisy PNG images to dir, with one subdirectory per class. Images are red in class 0 and
// green in class 1.
func writeImageFolder(t *testing.T, dir string, n int) {
	r := rand.New(rand.NewPCG(uint64(n), 0))
	for i := range n {
		photo := image.NewRGBA(image.Rect(0, 0, 40, 40))
		for at := range photo.Pix {
			photo.Pix[at] = uint8(r.IntN(30))
			if at%4 == i%2 || at%4 == 3 {
				photo.Pix[at] = 255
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
	writeImageFolder(t, "photos/train", 99) // the last batch would give one rank a single row
	writeImageFolder(t, "photos/val", 9)
	pretrained := writeWeights(t, "pretrained")
	printed, err := os.Create("printed")
	if err != nil {
		t.Fatal(err)
	}
	defer printed.Close()
	defer func(stdout *os.File) { os.Stdout = stdout }(os.Stdout)
	os.Stdout = printed
	*size, *epochs = 32, 1
	if err := run(t.Context(), "pretrained/step-0/model.safetensors", "photos"); err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile("printed")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 9 {
		if want := fmt.Sprintf("class%d/%d.png: class%[1]d\n", i%2, i); !strings.Contains(string(text), want) {
			t.Errorf("the program didn't print %q:\n%s", want, text)
		}
	}

	t.Run("PyTorch", func(t *testing.T) { runPyTorch(t, loadInPyTorch+classifyInPyTorch) })

	// The second fine-tuning stage must change the first layer, but only slightly.
	saved, err := checkpoint.Load(*out, checkpoint.Latest, nil)
	if err != nil {
		t.Fatal(err)
	}
	change := 0.0
	for i, v := range saved.Tensors[0].Data {
		change = max(change, math.Abs(float64(v-pretrained[0].Data[i])))
	}
	if change == 0 || change > 1e-3 {
		t.Errorf("%s has moved by %v from its pretrained values", saved.Tensors[0].Name, change)
	}
}
