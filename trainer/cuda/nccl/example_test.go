package nccl_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// A launcher starts one process for each GPU. The example of package gpu goes on to train.
func ExampleJoin() {
	world, err := rendezvous.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	mine, err := gpu.Choose(world.LocalRank)
	if err != nil {
		log.Fatal(err)
	}
	engine, err := gpu.Open(mine.Ordinal)
	if err != nil {
		log.Fatal(err)
	}
	defer engine.Close()
	group, err := nccl.Join(context.Background(), world, engine)
	if err != nil {
		log.Fatal(err)
	}
	defer group.Close()
	fmt.Println("rank", group.Rank(), "of", group.Size()) // pass the group to trainer.New
}
