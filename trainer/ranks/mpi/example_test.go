//go:build mpi

package mpi_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/trainer/ranks/mpi"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// This example joins an MPI process group. Build it with -tags mpi, and start the ranks with an MPI launcher such as
// mpirun.
func Example() {
	world, err := rendezvous.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	group, err := mpi.Join(context.Background(), world)
	if err != nil {
		log.Fatal(err)
	}
	defer group.Close()
	fmt.Println("rank", group.Rank(), "of", group.Size()) // pass the group to trainer.New
}
