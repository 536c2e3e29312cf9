package backend_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/backend"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// This example sets up a model for training. Unless it is started by a launcher such as torchrun, the process is the
// only rank. See examples/chain for a complete training program.
func Example() {
	ctx := context.Background()
	world, err := rendezvous.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	process, err := backend.Config{CPU: true}.Join(ctx, world) // or GPU: true
	if err != nil {
		log.Fatal(err)
	}
	defer process.Close()
	model := process.Classifier(nn.MLP(2, 16, 3))
	ddp, err := trainer.New(ctx, process.Group, model, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("rank %d on %s, at step %d\n", process.Group.Rank(), process.Name, ddp.Steps())
	// Output: rank 0 on cpu, at step 0
}
