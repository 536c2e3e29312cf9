package checkpoint

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// Weights from PyTorch expect true to be 1, whereas those of a release before v0.13.0 expect 1/255. A file that may be
// either accepts pixels and floats, but no booleans.
func TestBooleansRequireWeightsOfKnownOrigin(t *testing.T) {
	weights := []trainer.Tensor{{Name: "fc.weight", Shape: []int{1, 1}, Data: []float32{1}}, {Name: "fc.bias", Shape: []int{1}, Data: []float32{0}}}
	for name, c := range map[string]struct {
		extra   string // the name of another tensor
		isMoved bool
		want    float64 // the input that true becomes, or 0 for an error
	}{
		"weights alone":        {isMoved: true},
		"in a checkpoint":      {want: 1.0 / 255},
		"with optimizer state": {"optimizer.momentum.fc.bias", true, 1.0 / 255},
		"with a marker":        {"optimizer.shardfeed.booleans.fc.weight", true, 1},
	} {
		dir, saved := tempDir(t), weights
		if c.extra != "" {
			saved = append(saved, trainer.Tensor{Name: c.extra, Shape: []int{1}, Data: []float32{1}})
		}
		if err := Save(dir, Checkpoint{Step: 1, Tensors: saved}, 0); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, "step-1", modelFileName)
		if c.isMoved {
			moved := filepath.Join(tempDir(t), modelFileName)
			if err := os.Rename(path, moved); err != nil {
				t.Fatal(err)
			}
			path = moved
		}
		tensors, err := ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		model := &nn.Regressor{Net: []nn.Layer{&nn.Linear{Name: "fc", In: 1, Out: 1}}}
		if err := trainer.Load(model, tensors); err != nil {
			t.Fatal(err)
		}
		expect := func(input batch.Column, want float64) {
			b, err := batch.From(batch.Step{Samples: []int{0}}, input)
			if err != nil {
				t.Fatal(err)
			}
			y, err := model.Predict(t.Context(), b, nil)
			if want == 0 {
				if err == nil || !strings.Contains(err.Error(), "convert the column c to float32") {
					t.Errorf("%s: Predict = %v, %v, want an error about the booleans", name, y, err)
				}
			} else if err != nil || math.Abs(float64(y[0])-want) > 1e-6 {
				t.Errorf("%s: Predict(%v) = %v, %v, want %v", name, input.Field, y, err, want)
			}
		}
		expect(batch.Values("input", []bool{true}, 1), c.want)
		expect(batch.Values("input", []float32{1}, 1), 1)
		if c.want != 1 {
			expect(batch.Values("input", []uint8{51}, 1), 0.2)
		}
	}
}

// A checkpoint from before the first update contains the imported weights, so it says nothing about their origin.
func TestImportedWeightsRejectBooleansAfterResumingAtStepZero(t *testing.T) {
	weights := []trainer.Tensor{{Name: "fc.weight", Shape: []int{1, 1}, Data: []float32{1}}, {Name: "fc.bias", Shape: []int{1}, Data: []float32{0}}}
	for i := range weights {
		modelstate.MarkImported(&weights[i])
	}
	model := &nn.Regressor{Net: []nn.Layer{&nn.Linear{Name: "fc", In: 1, Out: 1}}}
	if err := trainer.Load(model, weights); err != nil {
		t.Fatal(err)
	}
	b, err := batch.From(batch.Step{Samples: []int{0}}, batch.Values("input", []bool{true}, 1))
	if err != nil {
		t.Fatal(err)
	}
	err = local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		ddp, err := trainer.New(ctx, g, model, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{})
		if err != nil {
			return err
		}
		saved, err := ddp.Save()
		if err != nil {
			return err
		}
		return ddp.Restore(ctx, 0, saved)
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	if y, err := model.Predict(t.Context(), b, nil); err == nil || !strings.Contains(err.Error(), "contains booleans") {
		t.Errorf("Predict = %v, %v, want an error about the booleans", y, err)
	}
}
