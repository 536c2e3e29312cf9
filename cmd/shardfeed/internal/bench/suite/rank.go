package suite

import (
	"cmp"
	"context"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/measuring/child"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// A task describes the work of a benchmark subprocess, which executes it by calling Rank.
type task struct {
	File          string `json:",omitempty"` // join the parent through this rendezvous file, as rank 1 of 2
	Workload, Dir string `json:",omitempty"`
	Seed          uint64
	Batch         int `json:",omitempty"` // batch size per rank; 0 means the workload's default
}

// Rank is the entry point of a benchmark subprocess. The command in Config.Program must call it.
func Rank(ctx context.Context) error {
	t, err := child.ReadTask[task]()
	if err != nil {
		return err
	}
	if isTraining := t.Workload != ""; isTraining {
		if err := divideCPUs(2); err != nil {
			return err
		}
	}
	return joinPair(ctx, t.File, 1, func(ctx context.Context, g *local.Group) error {
		return new(rankPool).serve(ctx, g, t.prepareRank)
	})
}

// prepareRank is the setupFunc of a rank that executes t. The rank trains on t.Workload, or runs all-reduces if t has
// no workload.
func (t task) prepareRank(ctx context.Context, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	if t.Workload == "" {
		return prepareAllReduce(ctx, g)
	}
	return prepareTraining(ctx, Config{Seed: t.Seed}, t.data(), g)
}

// data returns the dataset that the parent has written to t.Dir. It can be opened, but has no samples in memory.
func (t task) data() *workload.Data {
	d := &workload.Data{Dir: t.Dir}
	for _, w := range workload.All() {
		if w.Name == t.Workload {
			d.Workload = w
		}
	}
	d.Batch = cmp.Or(t.Batch, d.Batch)
	return d
}
