//go:build mpi

package backend

import (
	"context"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// joinMachines uses MPI to connect CPU ranks that run on multiple machines.
func joinMachines(ctx context.Context, timeout time.Duration, world rendezvous.World) (trainer.Group, error) {
	return mpi.Config{Timeout: timeout}.Join(ctx, world)
}
