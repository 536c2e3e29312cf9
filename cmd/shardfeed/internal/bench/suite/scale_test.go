package suite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// scaleMeasures are benchmarks for shardfeed's developers. They run only as Go benchmarks.
var scaleMeasures = []measure{
	{"scale/order", "order/epoch and order/index, for a thousand to a billion samples", noWorkload, measureScaleOrder},
	{"scale/shards", "opening and gathering the same rows, in one file or in many", "mnist", measureScaleShards},
	{"scale/ranks", "loading and all-reduce on 1 to 16 ranks", "mnist", measureScaleRanks},
	{"scale/cold", "reading an epoch with a cold page cache, compared with reading the files sequentially", "image", measureScaleCold},
}

// A series benchmarks an operation at increasing problem sizes, using the smallest size as the baseline.
type series struct {
	name     string // label for the results, such as "index, keyed"
	sizeUnit string // unit of the problem size, such as "samples"
	metric   metric
	op       func(size int) op
	minReps  int // minimum number of repetitions per round
}

func (s series) run(measure string, sizes []int, compare func(comparison) error) error {
	for i, size := range sizes {
		name := fmt.Sprintf("%s, %s=%d", s.name, s.sizeUnit, size)
		c := comparison{workload: name, measure: measure, metric: s.metric, subject: s.op(size), minReps: s.minReps}
		if i > 0 {
			c.baselineName, c.baseline = "the smallest", s.op(sizes[0])
		}
		if err := compare(c); err != nil {
			return err
		}
	}
	return nil
}

// measureScaleOrder benchmarks sampling orders on datasets ranging from a thousand to a billion samples.
func measureScaleOrder(_ context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, order := range []struct {
		name  string
		build func(n int) sampler.Order
		sizes []int
	}{
		{"keyed", sampler.Shuffled, []int{1e3, 1e5, 1e7, 1e9}},
		{"torch", sampler.Torch, c.limitSizes(1e6, []int{1e3, 1e4, 1e5, 1e6, 1e8})},
	} {
		epochs := series{
			name: "new epoch, " + order.name, sizeUnit: "samples", metric: timePerItem(1, "µs"),
			op: func(n int) op { return newEpochOp(order.build(n), c.Seed) },
		}
		samples := series{
			name: "index, " + order.name, sizeUnit: "samples", metric: timePerItem(indicesPerOp, "ns"),
			op: func(n int) op { return indexOp(order.build(n), c.Seed) },
		}
		if err := epochs.run("scale/order", order.sizes, compare); err != nil {
			return err
		}
		if err := samples.run("scale/order", order.sizes, compare); err != nil {
			return err
		}
	}
	return nil
}

// measureScaleShards measures how open time, memory usage and read throughput change as the same rows are split into
// more files.
func measureScaleShards(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) (err error) {
	pipelines, gathers := map[int]*rankPipeline{}, map[int]op{}
	defer func() {
		for _, p := range pipelines {
			err = errors.Join(err, p.close())
		}
	}()
	var sizes []int
	for _, shards := range c.limitSizes(1000, []int{1, 10, 100, 1000, 10_000}) {
		w := d.Workload
		w.Rows, w.Shards = min(w.Rows, 10_000), shards
		if w.Rows < shards {
			break
		}
		data, err := w.Make(ctx, c.Dir, c.Seed)
		if err != nil {
			return err
		}
		p, err := openRankPipeline(c, data, 0, 1)
		if err != nil {
			return err
		}
		pipelines[shards] = p
		if err := p.warmUp(ctx); err != nil {
			return err
		}
		if gathers[shards], err = gatherOp(ctx, p); err != nil {
			return err
		}
		sizes = append(sizes, shards)
	}
	for _, s := range []series{
		{name: "open", sizeUnit: "shards", metric: timePerItem(1, "ms"), op: func(shards int) op { return openTableOp(pipelines[shards].data, false) }},
		{
			name:     "memory",
			sizeUnit: "shards",
			metric:   metric{"KiB", func(bytes float64) float64 { return bytes / 1024 }},
			op:       func(shards int) op { return openTableOp(pipelines[shards].data, true) },
		},
		{name: "gather", sizeUnit: "shards", metric: throughputMetric(float64(d.Batch), "samples/s"), op: func(shards int) op { return gathers[shards] }},
	} {
		if err := s.run("scale/shards", sizes, compare); err != nil {
			return err
		}
	}
	return nil
}

// openTableOp returns an op that opens and closes the shards of d. The reported cost is the time to open them or, if
// measureMemory is true, the Go heap memory used by the open table.
func openTableOp(d *workload.Data, measureMemory bool) op {
	return sumCosts(func() (cost, error) {
		before, w := uint64(0), startStopwatch()
		if measureMemory {
			before = liveHeapBytes()
		}
		table, err := d.Open(nil)
		if err != nil {
			return cost{}, err
		}
		spent := w.stop()
		if measureMemory {
			spent.amount = float64(liveHeapBytes()) - float64(before)
		}
		return spent, table.Close()
	})
}

func liveHeapBytes() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// measureScaleRanks benchmarks 1 to 16 ranks that share the same CPUs. Ideally, their combined loading throughput
// stays constant, and the all-reduce time grows linearly with the number of ranks.
func measureScaleRanks(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) (err error) {
	sizes := []int{1, 2, 4, 8, 16}
	pools := map[int]*rankPool{}
	for _, ranks := range sizes {
		pools[ranks] = startGoroutines(ctx, ranks, func(ctx context.Context, g *local.Group) ([]func(int) error, func() error, error) {
			return prepareLoadAndReduce(ctx, c, d, g)
		})
		defer func() { err = errors.Join(err, pools[ranks].stop()) }()
	}
	loads := series{
		name: "load", sizeUnit: "ranks", metric: throughputMetric(float64(d.Batch), "samples/s"),
		minReps: 2048, // enough to make prefetched batches negligible
		op: func(ranks int) op {
			work := pools[ranks].op(0)
			return func(n int) (cost, error) {
				steps := (n + ranks - 1) / ranks // steps per rank
				spent, err := work(steps)
				share := float64(n) / float64(steps*ranks)
				return cost{spent.amount * share, spent.allocs * share}, err
			}
		},
	}
	reduces := series{name: "all-reduce of 1 MiB", sizeUnit: "ranks", metric: timePerItem(1, "µs"), op: func(ranks int) op { return pools[ranks].op(1) }}
	if err := loads.run("scale/ranks", sizes, compare); err != nil {
		return err
	}
	return reduces.run("scale/ranks", sizes[1:], compare) // a single rank has nothing to reduce
}

// prepareLoadAndReduce prepares two operations: loading a batch, and an
// all-reduce of 1 MiB.
func prepareLoadAndReduce(ctx context.Context, c Config, d *workload.Data, g *local.Group) (ops []func(int) error, cleanup func() error, err error) {
	p, err := openRankPipeline(c, d, g.Rank(), g.Size())
	if err != nil {
		return nil, nil, err
	}
	v, err := g.Alloc(1 << 18)
	if err != nil {
		return nil, nil, errors.Join(err, p.close())
	}
	next := p.pull(ctx, p.fullBatches())
	return []func(int) error{
		repeat(func() error {
			_, err := next()
			return err
		}),
		func(n int) error { return allReduce(ctx, g, v, n) },
	}, p.close, nil
}

// measureScaleCold measures the throughput of a shuffled epoch with a cold page cache, as when the dataset does not
// fit in memory. The baseline reads the files sequentially.
func measureScaleCold(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error {
	if !canDropCache {
		return nil
	}
	cold := func(read func() error) op {
		return sumCosts(func() (cost, error) {
			if err := dropCache(d.Dir); err != nil {
				return cost{}, err
			}
			return timedOp(repeat(read))(1)
		})
	}
	return compare(comparison{
		workload: d.Name, measure: "scale/cold", baselineName: "the disk, in order", metric: throughputMetric(float64(d.Rows), "samples/s"),
		subject: cold(func() error { return readEpoch(ctx, c, d) }), baseline: cold(func() error { return readFiles(d.Dir) }),
	})
}

func readEpoch(ctx context.Context, c Config, d *workload.Data) (err error) {
	p, err := openRankPipeline(c, d, 0, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	for _, err := range p.allBatches()(ctx, 0, 0, 1) {
		if err != nil {
			return err
		}
	}
	return nil
}

func readFiles(dir string) error {
	names, err := shardFiles(dir)
	if err != nil {
		return err
	}
	buffer := make([]byte, 1<<20)
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		for err == nil {
			_, err = f.Read(buffer)
		}
		f.Close()
		if err != io.EOF {
			return err
		}
	}
	return nil
}

// sumCosts returns an op that calls step once per repetition, and adds up the costs that step reports.
func sumCosts(step func() (cost, error)) op {
	return func(n int) (spent cost, err error) {
		err = repeat(func() error {
			one, err := step()
			spent = cost{spent.amount + one.amount, spent.allocs + one.allocs}
			return err
		})(n)
		return spent, err
	}
}
