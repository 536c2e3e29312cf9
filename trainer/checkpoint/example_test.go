package checkpoint_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// This example resumes training from the latest checkpoint, or starts from scratch if there is none.
func Example() {
	dir, err := os.MkdirTemp("", "run")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	defer checkpoint.Unlock(dir) // Save locks the directory

	type cursor struct{ Epoch, Step int }
	for range 2 {
		var at cursor
		c, err := checkpoint.Load(dir, checkpoint.Latest, &at)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			fmt.Println("from the beginning")
			c.Tensors = []trainer.Tensor{{Name: "fc1.bias", Shape: []int{2}, Data: []float32{0, 0}}}
		case err != nil:
			panic(err)
		default:
			fmt.Println("from step", c.Step, at, c.Tensors[0].Name, c.Tensors[0].Data)
		}
		c.Tensors[0].Data[1]++ // stands in for training
		accuracy := 0.97       // stands in for evaluation
		c = checkpoint.Checkpoint{Step: 500, Tensors: c.Tensors, Metric: &accuracy, State: cursor{1, 20}}
		if err := checkpoint.Save(dir, c, 3); err != nil { // keep the 3 newest checkpoints and the best one
			panic(err)
		}
	}
	// Output:
	// from the beginning
	// from step 500 {1 20} fc1.bias [0 1]
}
