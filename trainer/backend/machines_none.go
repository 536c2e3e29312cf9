//go:build !mpi

package backend

import (
	"context"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

func joinMachines(_ context.Context, _ time.Duration, world rendezvous.World) (trainer.Group, error) {
	return nil, fmt.Errorf("only %d of %d ranks are on this machine, but multi-node CPU training requires MPI; "+
		"build with the mpi tag (CC=mpicc go build -tags mpi ./cmd/shardfeed) and start the program with mpirun, "+
		"or use one GPU per rank", world.LocalSize, world.Size)
}
