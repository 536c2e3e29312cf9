package nn_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/nn"
)

func TestBackwardRejectsStaleGradients(t *testing.T) {
	for name, layer := range map[string]nn.Layer{
		"Sequential": &nn.Sequential{Net: nn.MLP(1, 1)},
		"Residual":   &nn.Residual{Main: nn.MLP(1, 1)},
		"BatchNorm":  &nn.BatchNorm{Name: "norm", Channels: 1},
	} {
		for _, p := range layer.Params() {
			p.Value.Host, p.Grad.Host = []float32{2}, []float32{0}
		}
		pass := &nn.Pass{Context: t.Context(), Train: true}
		dy := nn.Matrix{Rows: 3, Cols: 1, Data: []float32{1, 0, 0}}
		forward := func() {
			if _, err := layer.Forward(pass, nn.Matrix{Rows: 3, Cols: 1, Data: []float32{1, 2, 4}}); err != nil {
				t.Fatal(err)
			}
		}
		for _, step := range []struct {
			situation string
			prepare   func()
			isStale   bool
		}{
			{"without Gradient", forward, true},
			{"after Gradient", func() { layer.Gradient(dy) }, false},
			{"with a copy of dy", func() { dy.Data = slices.Clone(dy.Data) }, false},
			{"with a changed dy", func() { dy.Data[1] = 1 }, true},
			{"after another Forward", func() { layer.Gradient(dy); forward() }, true},
		} {
			step.prepare()
			_, err := layer.Backward(pass, dy)
			if rejected := err != nil && strings.Contains(err.Error(), "requires a call of Gradient"); rejected != step.isStale {
				t.Errorf("%s.Backward %s: got %v, want an error: %t", name, step.situation, err, step.isStale)
			}
		}
	}
}
