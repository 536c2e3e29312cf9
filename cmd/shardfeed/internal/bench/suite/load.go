package suite

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// A rankPipeline holds the data loading stages of one rank, from a workload's shard files to a simulated device. Each
// benchmark times the pipeline up to a particular stage.
type rankPipeline struct {
	data     *workload.Data
	dev      *pinned.Host
	pool     *pinned.Pool
	table    *shards.Table
	plan     batch.Plan
	fetch    loader.Fetch[*batch.Batch] // reads a batch from table, and decodes any images
	cleanups []func() error             // called by close, in reverse order
}

// openRankPipeline opens the pipeline that loads d for the given rank and world size. The caller must close it.
func openRankPipeline(c Config, d *workload.Data, rank, world int) (*rankPipeline, error) {
	p := &rankPipeline{data: d, dev: pinned.NewHost()}
	p.pool = pinned.NewPool(p.dev, pinned.PoolConfig{})
	p.cleanups = []func() error{p.dev.Close, p.pool.Close}
	var err error
	if p.table, err = d.Open(p.pool); err != nil {
		return nil, errors.Join(err, p.close())
	}
	p.cleanups = append(p.cleanups, p.table.Close)
	p.fetch = p.table.Read
	if d.Decoder != nil {
		decoder := *d.Decoder
		decoder.Alloc = p.pool
		p.fetch = decoder.Fetch(p.table.Read)
	}
	order := sampler.Distributed{Order: sampler.Shuffled(p.table.Len()), Seed: c.Seed, Rank: rank, World: world, Tail: sampler.Drop}
	p.plan = batch.Plan{Samples: order.Epoch, Size: min(d.Batch, order.Len())} // ensure at least one full batch
	return p, nil
}

// withPipeline returns a measureFunc that opens a single-rank pipeline, passes it to f, and closes it afterwards.
func withPipeline(f func(context.Context, Config, *rankPipeline, func(comparison) error) error) measureFunc {
	return func(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) (err error) {
		p, err := openRankPipeline(c, d, 0, 1)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, p.close()) }()
		return f(ctx, c, p, compare)
	}
}

func (p *rankPipeline) close() error {
	var errs []error
	for _, cleanup := range slices.Backward(p.cleanups) {
		errs = append(errs, cleanup())
	}
	return errors.Join(errs...)
}

// allBatches returns a source that loads every batch, including a partial batch at the end of an epoch.
func (p *rankPipeline) allBatches() pinned.Source {
	return loader.New(p.plan, p.fetch, loader.Config{}).Epochs
}

// fullBatches returns a source that loads only full-size batches.
func (p *rankPipeline) fullBatches() pinned.Source {
	plan := p.plan
	plan.DropLast = true
	return loader.New(plan, p.fetch, loader.Config{}).Epochs
}

// fullSteps returns the steps of epoch 0, excluding a final step with a partial batch.
func (p *rankPipeline) fullSteps() []batch.Step {
	plan := p.plan
	plan.DropLast = true
	return slices.Collect(plan.Epoch(0, 0))
}

// repeatFirstBatch returns a source that yields the first batch over and over.
func (p *rankPipeline) repeatFirstBatch(ctx context.Context) (pinned.Source, error) {
	first, err := p.fetch(ctx, p.fullSteps()[0])
	if err != nil {
		return nil, err
	}
	p.cleanups = append(p.cleanups, func() error { first.Release(); return nil })
	return func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for yield(first, nil) {
			}
		}
	}, nil
}

// copyToDevice wraps source so that its batches are copied to the simulated device.
func (p *rankPipeline) copyToDevice(source pinned.Source) pinned.Source {
	feeder := pinned.NewFeeder(source, p.dev, pinned.FeederConfig{})
	p.cleanups = append(p.cleanups, feeder.Close)
	return feeder.Epochs
}

// pull starts iterating over source. Each call to next returns one batch. next is not safe for concurrent use.
func (p *rankPipeline) pull(ctx context.Context, source pinned.Source) (next func() (*batch.Batch, error)) {
	pull, stop := iter.Pull2(source(ctx, 0, 0, math.MaxInt))
	p.cleanups = append(p.cleanups, func() error { stop(); return nil })
	return func() (*batch.Batch, error) {
		b, err, _ := pull()
		return b, err
	}
}

// verify loads one epoch of d through all pipeline stages. It checks every byte that reaches the device, and that
// each sample arrives exactly once.
func verify(ctx context.Context, c Config, d *workload.Data) (err error) {
	p, err := openRankPipeline(c, d, 0, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	seen := make([]int, d.Rows)
	for b, err := range p.copyToDevice(p.allBatches())(ctx, 0, 0, 1) {
		if err != nil {
			return err
		}
		p.dev.Run(func() { err = d.Verify(b.Step, b.Column) })
		if err != nil {
			return err
		}
		for _, sample := range b.Samples {
			seen[sample]++
		}
	}
	if i := slices.IndexFunc(seen, func(times int) bool { return times != 1 }); i >= 0 {
		return fmt.Errorf("workload %s: sample %d was returned %d times in one epoch, expected exactly once", d.Name, i, seen[i])
	}
	return nil
}

// warmUp reads all full batches of epoch 0, so that measurements exclude the page faults of the first read.
func (p *rankPipeline) warmUp(ctx context.Context) error {
	for _, step := range p.fullSteps() {
		b, err := p.table.Read(ctx, step)
		if err != nil {
			return err
		}
		b.Release()
	}
	return nil
}

// measureLoad returns a benchmark that measures the throughput of a pipeline stage in samples per second. The
// baseline is memcpy, or image decoding if the samples are encoded images.
func measureLoad(measure string, stage func(ctx context.Context, p *rankPipeline) (op, error)) measureFunc {
	return withPipeline(func(ctx context.Context, _ Config, p *rankPipeline, compare func(comparison) error) error {
		if err := p.warmUp(ctx); err != nil {
			return err
		}
		value, err := stage(ctx, p)
		if err != nil {
			return err
		}
		comp := comparison{workload: p.data.Name, measure: measure, metric: throughputMetric(float64(p.data.Batch), "samples/s"), subject: value}
		if p.data.Decoder != nil {
			comp.baselineName, comp.minReps = "decoding alone", 4
			comp.baseline = decodeOp(p)
		} else {
			comp.baselineName, comp.minReps = "memcpy", 16
			if comp.baseline, err = memcpyOp(p); err != nil {
				return err
			}
		}
		return compare(comp)
	})
}

// gatherOp returns an op that reads batches directly from the shards, in a single goroutine.
func gatherOp(ctx context.Context, p *rankPipeline) (op, error) {
	steps, next := p.fullSteps(), 0
	return timedOp(repeat(func() error {
		b, err := p.fetch(ctx, steps[next])
		if err == nil {
			b.Release()
		}
		next = (next + 1) % len(steps)
		return err
	})), nil
}

func loaderOp(ctx context.Context, p *rankPipeline) (op, error) {
	return drainOp(ctx, p.fullBatches()), nil
}

func deviceOp(ctx context.Context, p *rankPipeline) (op, error) {
	return drainOp(ctx, p.copyToDevice(p.fullBatches())), nil
}

// memcpyOp returns an op that copies the samples of a batch, one by one, from ordinary memory to page-locked memory.
func memcpyOp(p *rankPipeline) (op, error) {
	steps, next, largest := p.fullSteps(), 0, 0
	for _, step := range steps {
		size := 0
		for _, sample := range step.Samples {
			size += len(p.data.Row(sample))
		}
		largest = max(largest, size)
	}
	slab, err := p.pool.Get(largest)
	if err != nil {
		return nil, err
	}
	p.cleanups = append(p.cleanups, func() error { p.pool.Put(slab); return nil })
	return timedOp(repeat(func() error {
		at := 0
		for _, sample := range steps[next].Samples {
			at += copy(slab[at:], p.data.Row(sample))
		}
		next = (next + 1) % len(steps)
		return nil
	})), nil
}

// decodeOp returns an op that decodes one batch of images per repetition, using all CPUs.
func decodeOp(p *rankPipeline) op {
	steps, next := p.fullSteps(), 0
	cpus := runtime.GOMAXPROCS(0)
	return timedOp(func(n int) error {
		var workers errgroup.Group
		for k := range cpus {
			workers.Go(func() error {
				image := make([]byte, 3*p.data.Decoder.Height*p.data.Decoder.Width)
				for i := k; i < n*p.plan.Size; i += cpus {
					sample := steps[(next+i/p.plan.Size)%len(steps)].Samples[i%p.plan.Size]
					if err := p.data.Decoder.Decode(image, p.data.File(sample), 0, sample); err != nil {
						return err
					}
				}
				return nil
			})
		}
		err := workers.Wait()
		next += n
		return err
	})
}

// drainOp returns an op that times how long it takes to receive n batches from an infinite source. To let the loader
// start prefetching, timing begins after 2·GOMAXPROCS batches, or up to 16·GOMAXPROCS if they arrive quickly.
func drainOp[T any](ctx context.Context, source func(ctx context.Context, first, skip, end int) iter.Seq2[T, error]) op {
	epoch, procs := 0, runtime.GOMAXPROCS(0) // called outside the op, because GOMAXPROCS takes a lock
	return func(n int) (cost, error) {
		epoch++ // use a new order, because the CPU caches may still hold the previous samples
		var w stopwatch
		begin, received, stopAt := time.Now(), 0, 0
		for _, err := range source(ctx, epoch, 0, math.MaxInt) {
			if err != nil {
				return cost{}, err
			}
			received++
			switch {
			case stopAt > 0 && received == stopAt:
				return w.stop(), nil // exclude the loader's shutdown from the timing
			case stopAt != 0: // still timing
			case received <= 2*procs: // still in the minimum warm-up
			case received > 16*procs || time.Since(begin) > 2*time.Millisecond:
				w, stopAt = startStopwatch(), received+n
			}
		}
		return cost{}, errors.New("bench: internal error: the loader ran out of batches before the measurement finished")
	}
}

// measureWait measures the fraction of time that a device spends waiting for data. The device simulates computation
// by sleeping. The baseline repeats one fixed batch.
func measureWait(ctx context.Context, _ Config, p *rankPipeline, compare func(comparison) error) error {
	load, err := deviceOp(ctx, p)
	if err != nil {
		return err
	}
	const steps = 20
	spent, err := load(steps)
	if err != nil {
		return err
	}
	// Compute takes twice as long as loading, and at least 10 ms.
	compute := max(10*time.Millisecond, time.Duration(2*spent.amount/steps*float64(time.Second)))
	fixed, err := p.repeatFirstBatch(ctx)
	if err != nil {
		return err
	}
	var ops [2]op
	for i, source := range []pinned.Source{p.fullBatches(), fixed} {
		next := p.pull(ctx, p.copyToDevice(source))
		ops[i] = func(n int) (cost, error) {
			w, computed := startStopwatch(), time.Duration(0)
			for range n {
				if _, err := next(); err != nil {
					return cost{}, err
				}
				p.dev.Run(func() {
					begin := time.Now()
					time.Sleep(compute)
					computed += time.Since(begin)
				})
			}
			idle := w.stop()
			idle.amount -= computed.Seconds()
			return idle, nil
		}
	}
	return compare(comparison{
		workload: p.data.Name, measure: "wait", baselineName: "a fixed batch", subject: ops[0], baseline: ops[1],
		metric: metric{"% idle", func(idle float64) float64 { return 100 * idle / (idle + compute.Seconds()) }},
	})
}

// emptyPlan is a batch plan whose epochs are infinite sequences of steps without samples.
type emptyPlan struct{}

func (emptyPlan) Epoch(epoch, skip int) iter.Seq[batch.Step] {
	return func(yield func(batch.Step) bool) {
		for k := skip; yield(batch.Step{Epoch: epoch, Index: k}); k++ {
		}
	}
}

// measureLoop measures the loader's overhead per batch, using empty steps and a no-op fetch function. The baseline is
// a plain loop.
func measureLoop(ctx context.Context, _ Config, _ *workload.Data, compare func(comparison) error) error {
	fetch := func(context.Context, batch.Step) (*batch.Batch, error) { return nil, nil }
	plain := func(ctx context.Context, epoch, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for step := range (emptyPlan{}).Epoch(epoch, skip) {
				if b, err := fetch(ctx, step); !yield(b, err) {
					return
				}
			}
		}
	}
	for workers, name := range []string{"1 worker", "2 workers"} {
		if err := compare(comparison{
			workload: name, measure: "loop", baselineName: "a plain loop", metric: timePerItem(1, "µs"),
			subject: drainOp(ctx, loader.New(emptyPlan{}, fetch, loader.Config{Workers: workers + 1}).Epochs), baseline: drainOp(ctx, plain),
		}); err != nil {
			return err
		}
	}
	return nil
}
