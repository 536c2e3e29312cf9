package suite

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// vectorSizes lists the vector sizes, in bytes, for the all-reduce benchmarks. Tests omit the two largest.
var vectorSizes = []int{1 << 10, 16 << 10, 256 << 10, 1 << 20, 4 << 20, 64 << 20}

// prepareAllReduce is a setupFunc that returns one all-reduce operation for each size in vectorSizes.
func prepareAllReduce(ctx context.Context, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	for _, size := range vectorSizes {
		v, err := g.Alloc(size / 4)
		if err != nil {
			return nil, nil, err
		}
		for i := range v.Host {
			v.Host[i] = float32(i%1000) / 1000
		}
		ops = append(ops, func(n int) error { return allReduce(ctx, g, v, n) })
	}
	return ops, func() error { return nil }, nil
}

// allReduce sums v across all ranks, n times in a row. The values eventually overflow to infinity, which does not
// affect the speed.
func allReduce(ctx context.Context, g *local.Group, v trainer.Floats, n int) error {
	for range n {
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		if err := wait(); err != nil {
			return err
		}
	}
	return nil
}

// measureAllReduce measures all-reduces on two ranks. Each rank reads half of
// both vectors and writes half of both. This is the memory traffic of two
// copies of a vector, and the baseline is one copy.
func measureAllReduce(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	ranks := startGoroutines(ctx, 2, prepareAllReduce)
	if err := errors.Join(measureAllReduceOn(ranks, "goroutines", compare), ranks.stop()); err != nil || !c.canRunRanksAsProcesses() {
		return err
	}
	ranks = startProcesses(ctx, c.Program, task{})
	return errors.Join(measureAllReduceOn(ranks, "processes", compare), ranks.stop())
}

func measureAllReduceOn(ranks *rankPool, kind string, compare func(comparison) error) error {
	for i, size := range vectorSizes {
		dst, src := make([]byte, size), make([]byte, size)
		for k := range src {
			src[k] = byte(k * 7)
		}
		if err := compare(comparison{
			workload:     fmt.Sprintf("2 %s, %s", kind, formatSize(size)),
			measure:      "allreduce",
			baselineName: "memcpy",
			metric:       throughputMetric(float64(size)/1e9, "GB/s"),
			subject:      ranks.op(i),
			baseline: timedOp(func(n int) error {
				for range n {
					copy(dst, src)
				}
				return nil
			}),
		}); err != nil {
			return err
		}
	}
	return nil
}

// formatSize formats a byte count as a string such as "64 MiB". n must be a power of two, and at least 1 KiB.
func formatSize(n int) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d KiB", n>>10)
}

// measureDDP measures the data-parallel training throughput of a 784-512-10 MLP on one and two ranks. The baseline
// trains on one fixed batch.
func measureDDP(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error {
	defer setBLASThreads(1)
	for world, name := range []string{"1 rank", "2 ranks"} {
		ranks, err := startTraining(ctx, c, d, world+1)
		if err != nil {
			return err
		}
		err = compare(comparison{
			workload: d.Name + ", " + name, measure: "ddp", baselineName: "a fixed batch", metric: throughputMetric(float64((world+1)*d.Batch), "samples/s"),
			subject: ranks.op(0), baseline: ranks.op(1),
			minReps: 16, // enough to make prefetched batches negligible
		})
		if err := errors.Join(err, ranks.stop()); err != nil {
			return err
		}
	}
	return nil
}

// startTraining starts a pool of one or two ranks for the training benchmark. Each rank has its own process, as in
// PyTorch. If that is not possible, the ranks are goroutines.
func startTraining(ctx context.Context, c Config, d *workload.Data, ranks int) (*rankPool, error) {
	if err := divideCPUs(ranks); err != nil {
		return nil, err
	}
	t := task{Workload: d.Name, Dir: d.Dir, Seed: c.Seed, Batch: d.Batch}
	if ranks == 2 && c.canRunRanksAsProcesses() {
		return startProcesses(ctx, c.Program, t), nil
	}
	return startGoroutines(ctx, ranks, t.prepareRank), nil
}

// divideCPUs gives each rank in this process an equal share of the CPUs for matrix multiplication.
func divideCPUs(ranks int) error { return setBLASThreads(runtime.GOMAXPROCS(0) / ranks) }

// setBLASThreads sets the number of threads for matrix multiplication. SHARDFEED_BLAS selects the library.
func setBLASThreads(threads int) error {
	if err := nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), threads); err != nil {
		return fmt.Errorf("SHARDFEED_BLAS: %w", err)
	}
	return nil
}

// prepareTraining sets up two benchmark operations for a rank: a training step on the next batch from d, and a
// training step on a fixed batch.
func prepareTraining(ctx context.Context, c Config, d *workload.Data, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	p, err := openRankPipeline(c, d, g.Rank(), g.Size())
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.close())
		}
	}()
	fixed, err := p.repeatFirstBatch(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, source := range []pinned.Source{p.fullBatches(), fixed} {
		next := p.pull(ctx, source)
		model := &nn.Classifier{Net: nn.MLP(784, 512, 10)}
		ddp, err := trainer.New(ctx, g, model, &optim.SGD{LR: optim.Constant(0.01), Momentum: 0.9}, trainer.Config{})
		if err != nil {
			return nil, nil, err
		}
		ops = append(ops, repeat(func() error {
			b, err := next()
			if err == nil {
				_, err = ddp.Step(ctx, b)
			}
			return err
		}))
	}
	return ops, p.close, nil
}
