//go:build mpi

package mpi_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi"
	"github.com/shardfeed/shardfeed/trainer/ranks/mpi/internal/comm"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// init registers the benchmark program that bench/mpi.sh runs. The program calls Group.AllReduce and MPI_Allreduce
// alternately, and prints the median time of each.
func init() {
	programs["bench"] = func(ctx context.Context, w rendezvous.World) map[string]error {
		if err := withNewGroup(ctx, w, "bench", compareWithMPIAllreduce); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return nil
	}
}

func compareWithMPIAllreduce(ctx context.Context, g *mpi.Group) error {
	const times = 21
	library, err := comm.Split(0, g.Rank())
	if err != nil {
		return err
	}
	for _, size := range []int{4 << 10, 1 << 20, 64 << 20} {
		v, err := g.Alloc(size / 4)
		if err != nil {
			return err
		}
		var took [2][]time.Duration
		for i := range 2 * (1 + times) {
			if err := trainer.Barrier(ctx, g); err != nil {
				return err
			}
			began := time.Now()
			if i%2 == 1 {
				err = library.AllReduceWhole(v.Host)
			} else {
				var wait func() error
				if wait, err = g.AllReduce(ctx, v); err == nil {
					err = wait()
				}
			}
			if err != nil {
				return err
			}
			if i > 1 { // the first two calls are a warm-up that faults in the memory
				took[i%2] = append(took[i%2], time.Since(began))
			}
		}
		for _, t := range took {
			slices.Sort(t)
		}
		if ours, theirs := took[0][times/2], took[1][times/2]; g.Rank() == 0 {
			fmt.Printf("%5d KiB: %9.3f ms, MPI_Allreduce %9.3f ms, ratio %.2f\n", size>>10, ours.Seconds()*1e3, theirs.Seconds()*1e3, ours.Seconds()/theirs.Seconds())
		}
	}
	return library.Free()
}
