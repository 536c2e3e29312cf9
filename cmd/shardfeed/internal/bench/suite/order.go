package suite

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/sampler"
)

// orderLen is the dataset size, in samples, for the sampling order benchmarks. Tests reduce it.
var orderLen = 1_000_000

// measureEpoch measures how long each sampling order takes to return the first sample of a new epoch.
func measureEpoch(_ context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, order := range orders(orderLen) {
		if err := compare(comparison{
			workload: order.String(), measure: "order/epoch", baselineName: "rand.Perm", metric: timePerItem(1, "µs"),
			subject: newEpochOp(order, c.Seed),
			baseline: timedOp(repeat(func() error {
				rand.Perm(orderLen)
				return nil
			})),
		}); err != nil {
			return err
		}
	}
	return nil
}

// measureIndex measures the average time that each sampling order takes to compute a sample index.
func measureIndex(_ context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	stored := rand.Perm(orderLen)
	for _, order := range orders(orderLen) {
		if err := compare(comparison{
			workload: order.String(), measure: "order/index", baselineName: "rand.Perm, stored", metric: timePerItem(indicesPerOp, "ns"),
			subject: indexOp(order, c.Seed),
			baseline: timedOp(func(n int) error {
				for k := range n * indicesPerOp {
					if stored[k%orderLen] < 0 {
						return errNegative
					}
				}
				return nil
			}),
		}); err != nil {
			return err
		}
	}
	return nil
}

// errNegative is returned if a sample index is negative. The check exists to keep the compiler from optimizing away
// the measured code.
var errNegative = errors.New("bench: the sampler returned a negative sample index")

func orders(n int) []sampler.Order {
	shards := slices.Repeat([]int{n / 1000}, 1000)
	return []sampler.Order{sampler.Shuffled(n), sampler.Interleaved(shards, 0), sampler.Torch(n), sampler.Sequential(n)}
}

// newEpochOp returns an op that starts a new epoch and computes its first sample index.
func newEpochOp(order sampler.Order, seed uint64) op {
	epoch := 0
	return timedOp(func(n int) error {
		for range n {
			if at := order.Epoch(seed, epoch); at(0) < 0 {
				return errNegative
			}
			epoch++
		}
		return nil
	})
}

// comparePeerOrders compares how long sampler.Torch and PyTorch's randperm take to generate a complete permutation.
// sampler.Torch computes the permutation only up to the requested position, so the benchmark requests the last
// position.
func comparePeerOrders(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, n := range c.limitSizes(orderLen, []int{orderLen, 10 * orderLen, 100 * orderLen}) {
		order, epoch := sampler.Torch(n), 0
		digest := distributedSamplerChecksum(n, 1, c.Seed) // a single rank gets the whole permutation
		comp := comparison{
			workload: order.String(), measure: "order/epoch", metric: timePerItem(1, "µs"),
			subject: timedOp(repeat(func() error {
				order.Epoch(c.Seed, epoch)(n - 1)
				epoch++
				return nil
			})),
		}
		if err := c.Peers.compareWith(ctx, comp, compare, digest,
			"order", "torch", "--samples", strconv.Itoa(n), "--seed", strconv.FormatUint(c.Seed, 10)); err != nil {
			return err
		}
	}
	return nil
}

// distributedSamplerChecksum returns the CRC-32 of the indices that PyTorch's DistributedSampler gives to rank 0 in
// epoch 0.
func distributedSamplerChecksum(numSamples, world int, seed uint64) string {
	share := sampler.Distributed{Order: sampler.Torch(numSamples), Seed: seed, World: world}
	crc, number := crc32.NewIEEE(), make([]byte, 8)
	for sample := range share.Epoch(0, 0) {
		binary.NativeEndian.PutUint64(number, uint64(sample))
		crc.Write(number)
	}
	return fmt.Sprintf("%08x", crc.Sum32())
}

// indicesPerOp is the number of sample indices that indexOp computes per repetition.
const indicesPerOp = 1000

// indexOp returns an op that computes successive sample indices from order, continuing from one epoch to the next.
func indexOp(order sampler.Order, seed uint64) op {
	at, epoch, next := order.Epoch(seed, 0), 0, 0
	return timedOp(func(n int) error {
		for range n * indicesPerOp {
			if at(next) < 0 {
				return errNegative
			}
			next++
			if next == order.Len() {
				epoch++ // a new epoch, so that any per-epoch setup is measured too
				at, next = order.Epoch(seed, epoch), 0
			}
		}
		return nil
	})
}
