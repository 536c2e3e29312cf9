package nn_test

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// This example trains a two-layer network to compute XOR. It allocates the parameters, calls Step and applies the
// updates by hand; most programs leave that to trainer.DDP.
func ExampleClassifier() {
	xor, err := batch.From(batch.Step{Samples: []int{0, 1, 2, 3}},
		batch.Values("x", []float32{0, 0 /**/, 0, 1 /**/, 1, 0 /**/, 1, 1}, 2),
		batch.Values("y", []uint8{0, 1, 1, 0}))
	if err != nil {
		panic(err)
	}
	model := &nn.Classifier{Net: nn.MLP(2, 16, 2), Image: "x", Label: "y"}
	params := model.Params()
	for _, p := range params {
		p.Value.Host, p.Grad.Host = make([]float32, p.Len()), make([]float32, p.Len())
	}
	if err := model.Init(1); err != nil {
		panic(err)
	}
	ctx := context.Background()
	for range 200 {
		if _, err := model.Step(ctx, xor, 1, func(int) {}); err != nil {
			panic(err)
		}
		for _, p := range params {
			for i, g := range p.Grad.Host {
				p.Value.Host[i] -= 0.5 * g
			}
			clear(p.Grad.Host)
		}
	}
	fmt.Println(model.Predict(ctx, xor, nil))
	// Output: [0 1 1 0] <nil>
}
