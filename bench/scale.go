package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"slices"

	"github.com/shardfeed/shardfeed/bench/workload"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// A series benchmarks an operation at increasing problem sizes, using the smallest size as the baseline.
type series struct {
	name     string // label for the results, such as "index, keyed"
	noun     string // unit of the problem size, such as "samples"
	metric   metric
	op       func(size int) op
	minTimes int // minimum number of repetitions per round
}

func (s series) run(measure string, sizes []int, compare func(comparison) error) error {
	for i, size := range sizes {
		c := comparison{workload: s.name, measure: measure, metric: s.metric, value: s.op(size), size: size, noun: s.noun, minTimes: s.minTimes}
		if i > 0 {
			c.against, c.baseline = "the smallest", s.op(sizes[0])
		}
		if err := compare(c); err != nil {
			return err
		}
	}
	return nil
}

type growths []growth

// A scalingCurve holds the problem sizes of a scaling benchmark, and the value measured at each size relative to the
// value at the smallest size.
type growth struct {
	result        Result // template for the final result; Value is not yet set
	sizes, values []float64
}

// add appends r to the curve for the workload of c. It does nothing if c is not part of a scaling series.
func (all *growths) add(c comparison, r Result) {
	if c.size == 0 {
		return
	}
	if n := len(*all); n == 0 || (*all)[n-1].result.Workload != c.workload {
		*all = append(*all, growth{result: Result{Workload: c.workload, Measure: c.measure, Unit: fmt.Sprintf("growth of %s with %s", r.Unit, c.noun)}})
	}
	g := &(*all)[len(*all)-1]
	value := 1. // the smallest size has no baseline, and is the reference
	if r.Ratio > 0 {
		value = 1 / r.Ratio
		if higherIsBetter(r.Unit) {
			value = r.Ratio
		}
	}
	g.sizes, g.values = append(g.sizes, float64(c.size)), append(g.values, value)
}

// results returns the fitted growth exponent of each curve. An exponent of 0 means that the value is independent of
// the problem size, and 1 means that it grows linearly.
func (all growths) results() (exponents []Result) {
	for _, g := range all {
		g.result.Value = exponent(g.sizes, g.values)
		exponents = append(exponents, g.result)
	}
	return exponents
}

// fitExponent fits the power law a·size^b to values, and returns the exponent b.
func exponent(sizes, values []float64) float64 {
	var x, y, xx, xy float64
	for i, size := range sizes {
		a, b := math.Log(size), math.Log(values[i])
		x, y = x+a, y+b
		xx, xy = xx+a*a, xy+a*b
	}
	n := float64(len(sizes))
	return (n*xy - x*y) / (n*xx - x*x)
}

// measureScaleOrder benchmarks sampling orders on datasets ranging from a thousand to a billion samples.
func measureScaleOrder(_ context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, order := range []struct {
		name  string
		of    func(n int) sampler.Order
		sizes []int
	}{
		{"keyed", sampler.Shuffled, []int{1e3, 1e5, 1e7, 1e9}},
		{"torch", sampler.Torch, c.upTo(1e6, []int{1e3, 1e4, 1e5, 1e6, 1e8})},
	} {
		epochs := series{
			name: "new epoch, " + order.name, noun: "samples", metric: timeEach(1, "µs"),
			op: func(n int) op { return newEpoch(order.of(n), c.Seed) },
		}
		samples := series{
			name: "index, " + order.name, noun: "samples", metric: timeEach(indicesPerOp, "ns"),
			op: func(n int) op { return index(order.of(n), c.Seed) },
		}
		if err := errors.Join(epochs.run("scale/order", order.sizes, compare), samples.run("scale/order", order.sizes, compare)); err != nil {
			return err
		}
	}
	return nil
}

// limitSizes removes the elements of sizes that exceed limit, unless c.Long is set, and returns the modified slice.
func (c Config) upTo(limit int, sizes []int) []int {
	return slices.DeleteFunc(sizes, func(n int) bool { return n > limit && !c.Long })
}

// measureScaleShards measures how open time, memory usage and read throughput change as the same rows are split into
// more files.
func measureScaleShards(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) (err error) {
	pipelines, gathers := map[int]*chain{}, map[int]op{}
	defer func() {
		for _, p := range pipelines {
			err = errors.Join(err, p.close())
		}
	}()
	var sizes []int
	for _, shards := range c.upTo(1000, []int{1, 10, 100, 1000, 10_000}) {
		w := d.Workload
		w.Rows, w.Shards = min(w.Rows, 10_000), shards
		if w.Rows < shards {
			break
		}
		data, err := w.Make(ctx, c.Dir, c.Seed)
		if err != nil {
			return err
		}
		p, err := openChain(c, data, 0, 1)
		if err != nil {
			return err
		}
		pipelines[shards] = p
		if err := p.touch(ctx); err != nil {
			return err
		}
		if gathers[shards], err = fromShards(ctx, p); err != nil {
			return err
		}
		sizes = append(sizes, shards)
	}
	for _, s := range []series{
		{name: "open", noun: "shards", metric: timeEach(1, "ms"), op: func(shards int) op { return openTable(pipelines[shards].data, false) }},
		{name: "memory", noun: "shards", metric: metric{"KiB", func(bytes float64) float64 { return bytes / 1024 }}, op: func(shards int) op { return openTable(pipelines[shards].data, true) }},
		{name: "gather", noun: "shards", metric: perSecond(float64(d.Batch), "samples/s"), op: func(shards int) op { return gathers[shards] }},
	} {
		if err := s.run("scale/shards", sizes, compare); err != nil {
			return err
		}
	}
	return nil
}

// openTableOp returns an op that opens and closes the shards of d. The reported cost is the time to open them or, if
// measureMemory is true, the Go heap memory used by the open table.
func openTable(d *workload.Data, memory bool) op {
	return summed(func() (cost, error) {
		before, w := uint64(0), startWatch()
		if memory {
			before = heap()
		}
		table, err := d.Open(nil)
		if err != nil {
			return cost{}, err
		}
		spent := w.stop()
		if memory {
			spent.amount = float64(heap()) - float64(before)
		}
		return spent, table.Close()
	})
}

func heap() uint64 {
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
		name: "load", noun: "ranks", metric: perSecond(float64(d.Batch), "samples/s"),
		minTimes: 2048, // enough to make prefetched batches negligible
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
	reduces := series{name: "all-reduce of 1 MiB", noun: "ranks", metric: timeEach(1, "µs"), op: func(ranks int) op { return pools[ranks].op(1) }}
	if err := loads.run("scale/ranks", sizes, compare); err != nil {
		return err
	}
	return reduces.run("scale/ranks", sizes[1:], compare) // a single rank has nothing to reduce
}

// prepareLoadAndReduce prepares two operations: loading a batch, and an
// all-reduce of 1 MiB.
func prepareLoadAndReduce(ctx context.Context, c Config, d *workload.Data, g *local.Group) (work []func(int) error, free func() error, err error) {
	p, err := openChain(c, d, g.Rank(), g.Size())
	if err != nil {
		return nil, nil, err
	}
	v, err := g.Alloc(1 << 18)
	if err != nil {
		return nil, nil, errors.Join(err, p.close())
	}
	next := p.pull(ctx, p.full())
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
		return summed(func() (cost, error) {
			if err := dropCache(d.Dir); err != nil {
				return cost{}, err
			}
			return timed(repeat(read))(1)
		})
	}
	return compare(comparison{
		workload: d.Name, measure: "scale/cold", against: "the disk, in order", metric: perSecond(float64(d.Rows), "samples/s"),
		value: cold(func() error { return readEpoch(ctx, c, d) }), baseline: cold(func() error { return readFiles(d.Dir) }),
	})
}

func readEpoch(ctx context.Context, c Config, d *workload.Data) (err error) {
	p, err := openChain(c, d, 0, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	for _, err := range p.all()(ctx, 0, 0, 1) {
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
