package nn_test

import (
	"context"
	"fmt"
	"math"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// binaryCrossEntropy computes the same loss as PyTorch's nn.BCEWithLogitsLoss. It reads the labels from the column
// "real".
func binaryCrossEntropy(y nn.Matrix, b *batch.Batch, dy nn.Matrix) (loss float64, err error) {
	n := float64(y.Rows)
	for i, label := range batch.Append([]float64{}, b.Column("real")) {
		z := float64(y.Data[i])
		loss += max(z, 0) - z*label + math.Log1p(math.Exp(-math.Abs(z)))
		dy.Data[i] = float32((1/(1+math.Exp(-z)) - label) / n)
	}
	return loss / n, nil
}

// newLabeledBatch returns a batch with one input value and one label per row. It takes unique sample numbers from
// counter, because Dropout derives its masks from them.
func newLabeledBatch(counter *int, inputs []float32, isReal ...bool) *batch.Batch {
	var step batch.Step
	for range inputs {
		step.Samples = append(step.Samples, *counter)
		*counter++
	}
	b, err := batch.From(step, batch.Values("input", inputs, 1), batch.Values("real", isReal))
	panicOn(err)
	return b
}

func panicOn(err error) {
	if err != nil {
		panic(err)
	}
}

// This example trains a GAN with a separate DDP for each network. The generator is trained through a frozen copy of
// the discriminator, which is refreshed after every discriminator update.
func Example_gan() {
	train := func(ctx context.Context, group *local.Group) error {
		newDiscriminator := func() nn.Layer { return &nn.Linear{Name: "discriminator", In: 1, Out: 1} }
		frozen := newDiscriminator()
		for _, p := range frozen.Params() {
			p.Role = trainer.Frozen
		}
		generator := &nn.Model{Net: []nn.Layer{&nn.Linear{Name: "generator", In: 1, Out: 1}}}
		discriminator := &nn.Model{Net: []nn.Layer{newDiscriminator()}, Loss: binaryCrossEntropy}
		combined := &nn.Model{Net: append(generator.Net, frozen), Loss: binaryCrossEntropy}

		generatorDDP, err := trainer.New(ctx, group, combined, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{Seed: 1})
		panicOn(err)
		discriminatorDDP, err := trainer.New(ctx, group, discriminator, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{Seed: 2})
		panicOn(err)

		counter := group.Rank() << 24 // each rank has its own range of sample numbers
		for step := range 4 {
			noise := newLabeledBatch(&counter, []float32{-1, float32(step)}, true, true) // the generator wants its outputs to pass as real
			fakes, err := generator.Predict(ctx, noise, nil)                             // in evaluation mode, which matters for BatchNorm and Dropout
			panicOn(err)
			discriminatorLoss, err := discriminatorDDP.Step(ctx, newLabeledBatch(&counter, append(fakes, 3, 5), false, false, true, true))
			panicOn(err)

			weights, err := discriminatorDDP.Save()
			panicOn(err)
			panicOn(trainer.Load(combined, weights, "generator")) // all layers except the generator
			generatorLoss, err := generatorDDP.Step(ctx, noise)
			panicOn(err)
			fmt.Printf("discriminator %.4f, generator %.4f\n", discriminatorLoss, generatorLoss)
		}
		return nil
	}
	panicOn(local.Spawn(context.Background(), 1, train).Wait())
	// PyTorch computes the same losses from the same initial weights.

	// Output:
	// discriminator 0.3136, generator 1.0179
	// discriminator 0.3082, generator 1.0179
	// discriminator 0.3027, generator 1.0221
	// discriminator 0.3008, generator 1.0146
}
