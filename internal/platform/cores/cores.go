// Package cores computes a rank's share of a machine's cores, and passes it to the code that decodes.
// The share changes only how much is done at once, and never a result.
package cores

import (
	"context"
	"os"
	"runtime"
	"strconv"
)

// Share returns a rank's share of GOMAXPROCS. The machine has local ranks, of which onCores run on this one's
// cores; 0 means all. cpus is the number of CPUs that the process may run on.
func Share(local int, onCores float64, cpus int) int {
	usable := runtime.GOMAXPROCS(0)
	// All ranks of a container share its CPU quota, even if each is bound to its own cores.
	if quota := usable < cpus && os.Getenv("GOMAXPROCS") == ""; quota || onCores < 1 {
		onCores = float64(max(1, local))
	}
	return max(1, int(float64(usable)/onCores+1e-6))
}

// OfRank is Share for this process. If its launcher has more CPUs, the ranks are bound to parts of those.
func OfRank(local int) int {
	cpus := runtime.NumCPU()
	return Share(local, max(1, float64(local*cpus)/float64(max(cpus, cpusOfParent()))), cpus)
}

// LocalRanks returns the number of ranks on this machine that the launcher has named, or 0.
func LocalRanks() int {
	n, _ := strconv.Atoi(os.Getenv("LOCAL_WORLD_SIZE"))
	return n
}

type key struct{}

// With returns a context that has a share, unless ctx has one already.
func With(ctx context.Context, share int) context.Context {
	if ctx.Value(key{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, key{}, share)
}

// Of returns the share in a context, or else GOMAXPROCS.
func Of(ctx context.Context) int {
	if share, ok := ctx.Value(key{}).(int); ok {
		return share
	}
	return runtime.GOMAXPROCS(0)
}
