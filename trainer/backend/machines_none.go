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
	return nil, fmt.Errorf("multi-node CPU training requires MPI (only %d of %d ranks are on this machine); "+
		"rebuild the program with CC=mpicc go build -tags mpi, and start it with mpirun", world.LocalSize, world.Size)
}
