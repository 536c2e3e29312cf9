package suite

import (
	"context"
	"fmt"
	"runtime"
	"strconv"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/sampler"
)

// The reshuffling benchmarks measure what a new epoch costs one rank of a distributed job.
const (
	reshuffleWorld     = 8
	reshuffleBatchSize = 256
)

// A reshuffleBenchmark measures one cost of a new epoch.
type reshuffleBenchmark struct {
	name    string // the benchmark's name in peers/reshuffle.py, and its measure's name after "reshuffle/"
	metric  metric
	newOp   func(func(n int) error) op // timedOp or allocatedBytesOp
	consume func(share sampler.Distributed, epoch int) error
}

var (
	reshuffleFirst   = reshuffleBenchmark{"first", timePerItem(1, "µs"), timedOp, readFirstIndex}
	reshuffleEpoch   = reshuffleBenchmark{"epoch", timePerItem(1, "ms"), timedOp, readAllIndices}
	reshuffleBatches = reshuffleBenchmark{"batches", timePerItem(1, "ms"), timedOp, readAllSteps}
	reshuffleMemory  = reshuffleBenchmark{"memory", bytesMetric, allocatedBytesOp, readAllIndices}
)

// run is a measureFunc. It measures the default shuffle, and compares it with iterating over PyTorch's
// DistributedSampler after set_epoch if c.Peers is set.
func (b reshuffleBenchmark) run(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, numSamples := range c.limitSizes(orderLen, []int{orderLen, 100 * orderLen}) {
		share := sampler.Distributed{Order: sampler.Shuffled(numSamples), Seed: c.Seed, World: reshuffleWorld}
		epoch := 0
		comp := comparison{
			workload: fmt.Sprintf("%d samples", numSamples), measure: "reshuffle/" + b.name, metric: b.metric,
			subject: b.newOp(repeat(func() error {
				epoch++
				return b.consume(share, epoch)
			})),
		}
		var err error
		if c.Peers == nil {
			err = compare(comp)
		} else {
			digest := distributedSamplerChecksum(numSamples, reshuffleWorld, c.Seed)
			err = c.Peers.compareWith(ctx, comp, compare, digest, "reshuffle", "torch",
				"--cost", b.name, "--samples", strconv.Itoa(numSamples), "--seed", strconv.FormatUint(c.Seed, 10),
				"--ranks", strconv.Itoa(reshuffleWorld), "--batch", strconv.Itoa(reshuffleBatchSize))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func readFirstIndex(share sampler.Distributed, epoch int) error {
	for range share.Epoch(epoch, 0) {
		return nil
	}
	return checkEpochLength(share, 0)
}

func readAllIndices(share sampler.Distributed, epoch int) error {
	numIndices := 0
	for range share.Epoch(epoch, 0) {
		numIndices++
	}
	return checkEpochLength(share, numIndices)
}

func readAllSteps(share sampler.Distributed, epoch int) error {
	plan := batch.Plan{Samples: share.Epoch, Size: reshuffleBatchSize}
	numIndices := 0
	for step := range plan.Epoch(epoch, 0) {
		numIndices += len(step.Samples)
	}
	return checkEpochLength(share, numIndices)
}

// checkEpochLength returns an error unless numIndices is the number of samples that share has in an epoch.
func checkEpochLength(share sampler.Distributed, numIndices int) error {
	if numIndices != share.Len() {
		return fmt.Errorf("the sampler returned %d indices, expected %d", numIndices, share.Len())
	}
	return nil
}

var bytesMetric = metric{"B", func(bytes float64) float64 { return bytes }}

// allocatedBytesOp returns an op that calls f, and measures the bytes that it allocates on the heap. Freed memory is
// not subtracted, so the result is an upper bound for the peak heap usage of f.
func allocatedBytesOp(f func(n int) error) op {
	return func(n int) (cost, error) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := f(n)
		runtime.ReadMemStats(&after)
		return cost{float64(after.TotalAlloc - before.TotalAlloc), float64(after.Mallocs - before.Mallocs)}, err
	}
}
