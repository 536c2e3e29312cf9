package optim_test

import (
	"fmt"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// This example minimizes x²/2 with momentum and a learning rate that decreases linearly from 0.5 to 0 over four
// updates.
func ExampleSGD() {
	opt := &optim.SGD{LR: optim.Linear(0.5, 4), Momentum: 0.5}
	value, grad := []float32{8}, []float32{0}
	u := trainer.Update{Value: trainer.Floats{Host: value}, Grad: trainer.Floats{Host: grad}, Scale: 1, Params: []trainer.ParamRange{{Name: "x", To: 1}}}
	for u.Step = range 4 {
		grad[0] = value[0] // the gradient of x²/2
		if err := opt.Update(u); err != nil {
			panic(err)
		}
		fmt.Println(value[0])
	}
	// Output:
	// 4
	// 1
	// -0.25
	// -0.53125
}

// This example shows a common recipe: learning rate warmup for the first 10% of the steps followed by cosine decay,
// weight decay that excludes biases, and gradient clipping to a norm of 1.
func ExampleAdamW() {
	const steps = 1000
	opt := &optim.AdamW{
		LR:          optim.Warmup(steps/10, 0, optim.Cosine(1e-3, steps-steps/10, 0)),
		WeightDecay: 0.01,
		Decay:       optim.IsWeight,
		Clip:        optim.Clip{Norm: 1},
	}
	for _, step := range []int{0, 50, 100, 550, 1000} {
		fmt.Printf("%4d %.5f\n", step, opt.LR(step))
	}
	// Output:
	//    0 0.00000
	//   50 0.00050
	//  100 0.00100
	//  550 0.00050
	// 1000 0.00000
}
