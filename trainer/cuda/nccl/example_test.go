package nccl_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// This example joins an NCCL group from one of the processes that a launcher such as torchrun starts, one per GPU.
// The example in package gpu shows how to train with the group.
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
