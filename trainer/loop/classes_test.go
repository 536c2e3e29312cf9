package loop_test

import (
	"bytes"
	"context"
	"fmt"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// writeShades writes an image directory with four gray images of one pixel for each class.
func writeShades(t *testing.T, shades map[string]byte) string {
	dir := t.TempDir()
	for class, shade := range shades {
		var file bytes.Buffer
		if err := png.Encode(&file, &image.Gray{Pix: []byte{shade}, Stride: 1, Rect: image.Rect(0, 0, 1, 1)}); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(filepath.Join(dir, class), 0o777); err != nil {
			t.Fatal(err)
		}
		for i := range 4 {
			if err := os.WriteFile(filepath.Join(dir, class, fmt.Sprint(i, ".png")), file.Bytes(), 0o666); err != nil {
				t.Fatal(err)
			}
		}
	}
	return dir
}

// The test set lacks the first class, so its labels are one too low.
func TestDifferentlyNumberedTestLabels(t *testing.T) {
	trainDir := writeShades(t, map[string]byte{"black": 0, "gray": 128, "white": 255})
	testDir := writeShades(t, map[string]byte{"gray": 128, "white": 255})
	// l2 ignores the labels, unless column is "label".
	l2 := func(column string) nn.Loss {
		return func(y nn.Matrix, b *batch.Batch, _ nn.Matrix) (float64, error) {
			return float64(y.Data[0]) * batch.Append([]float64{}, b.Column(column))[0], nil
		}
	}
	renumber := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		labels := batch.Append([]int64{}, b.Column("label"))
		for i := range labels {
			labels[i]++
		}
		return batch.From(b.Step, b.Column("image"), batch.Values("label", labels))
	}
	for name, c := range map[string]struct {
		followsAdvice, renumbers bool
		lossColumn               string // "" for a Classifier
		fails                    bool
	}{
		"classifier":            {fails: true},
		"custom loss":           {lossColumn: "label", fails: true},
		"loss without labels":   {lossColumn: "image"},
		"categories":            {followsAdvice: true},
		"renumbering transform": {renumbers: true},
	} {
		o, err := train(t.Context(), 2, func(rank int, r *loop.Run) {
			cfg := pipeline.Config{GlobalBatch: 4, Rank: rank, World: 2, Images: pipeline.Images{Height: 1, Width: 1}}
			data := mustOpen(t, pipeline.Files(trainDir, shards.Options{}), cfg)
			var options shards.Options
			if c.followsAdvice {
				options.Categories = data.Classes()
			}
			if c.renumbers {
				cfg.Transform = renumber
			}
			r.Data, r.Test, r.Order, r.Epochs = data, mustOpen(t, pipeline.Files(testDir, options), cfg), sampler.Distributed{}, 100
			r.Model, r.Optimizer = &nn.Classifier{Net: nn.MLP(3, 16, 3)}, &optim.SGD{LR: optim.Constant(0.2)}
			if c.lossColumn != "" {
				r.Model = &nn.Model{Net: nn.MLP(3, 1), Input: "image", Loss: l2(c.lossColumn)}
			}
		})
		switch {
		case c.fails && (err == nil || !strings.Contains(err.Error(), `class "gray" has label 1 in column "label" of Run.Data, but label 0`)):
			t.Errorf("%s: got %v, want an error about the labels", name, err)
		case !c.fails && (err != nil || c.lossColumn == "" && o.Score.All().Accuracy() != 1):
			t.Errorf("%s: got the accuracy %v and the error %v", name, o.Score.All().Accuracy(), err)
		}
	}
}
