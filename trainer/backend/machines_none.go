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
	return nil, fmt.Errorf("only %d of %d ranks are on this machine, and this program can't train on CPUs of several machines: build it with the tag mpi, as in CC=mpicc go build -tags mpi ./cmd/shardfeed, and start it with mpirun; or give each rank a GPU", world.LocalSize, world.Size)
}
