// Package cores computes a rank's share of the machine's CPU cores, and passes it to the decoders through a context.
// The share affects only parallelism, never results.
package cores

import (
	"context"
	"os"
	"runtime"
	"strconv"
)

// Share returns a rank's share of GOMAXPROCS. localRanks is the number of ranks on the machine, and sharingRanks is
// how many of them run on this rank's cores (0 means all). cpus is the number of CPUs that the process may run on.
func Share(localRanks int, sharingRanks float64, cpus int) int {
	usable := runtime.GOMAXPROCS(0)
	// All ranks of a container share its CPU quota, even if each is bound to its own cores.
	if quota := usable < cpus && os.Getenv("GOMAXPROCS") == ""; quota || sharingRanks < 1 {
		sharingRanks = float64(max(1, localRanks))
	}
	return max(1, int(float64(usable)/sharingRanks+1e-6))
}

// RankShare returns the Share for this process. If the parent process may use more CPUs than this one, it assumes
// that each rank is bound to a subset of them.
func RankShare(localRanks int) int {
	cpus := runtime.NumCPU()
	return Share(localRanks, max(1, float64(localRanks*cpus)/float64(max(cpus, parentCPUs()))), cpus)
}

// LocalRanks returns the number of ranks on this machine according to LOCAL_WORLD_SIZE, or 0 if that is unset.
func LocalRanks() int {
	n, _ := strconv.Atoi(os.Getenv("LOCAL_WORLD_SIZE"))
	return n
}

type key struct{}

// With returns a context that carries share, a number of cores. If ctx already carries a share, it is returned
// unchanged.
func With(ctx context.Context, share int) context.Context {
	if ctx.Value(key{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, key{}, share)
}

// FromContext returns the number of cores stored in ctx, or GOMAXPROCS if there is none.
func FromContext(ctx context.Context) int {
	if share, ok := ctx.Value(key{}).(int); ok {
		return share
	}
	return runtime.GOMAXPROCS(0)
}
