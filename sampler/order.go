package sampler

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// Order is the order in which an epoch reads the samples, before they are divided among the
// ranks. It may repeat or omit samples, for example to draw them by weight.
type Order interface {
	// Len returns the number of positions in an epoch.
	Len() int
	// Epoch returns the order of an epoch: at(pos) is the sample at position
	// pos, from 0 to Len()-1. It depends only on the arguments. at is safe for
	// concurrent use.
	Epoch(seed uint64, epoch int) (at func(pos int) int)
	// String returns the name, version and parameters of the order, such as
	// "keyed/1(60000)". Orders with the same string must be the same, so a
	// change to an order needs a new version.
	String() string
}

// Invertible is an Order that reads each sample once and can compute its
// position.
type Invertible interface {
	Order
	// Inverse returns the inverse of Epoch: if at(p) is s, then pos(s) is p.
	// pos is safe for concurrent use.
	Inverse(seed uint64, epoch int) (pos func(sample int) int)
}

// ByName is like [ForBatch], but only for orders that do not depend on the global batch size.
// Prefer ForBatch, which supports all orders.
func ByName(name string, rows []int, lanes int) (Order, error) {
	return ForBatch(name, rows, 0, lanes)
}

// ForBatch returns the order with the given name: "shuffled" (alias "keyed"), "interleaved" (alias "lanes"),
// "streaming", "torch" or "sequential". rows holds the row count of each shard, and global is the
// global batch size.
//
// lanes is the number of shards that [Interleaved] and [Streaming] read at a time, and must be 0 for
// other orders. It can also be specified in the name, as in "streaming:64".
func ForBatch(name string, rows []int, global, lanes int) (Order, error) {
	if lanes == 0 {
		name, lanes = cutLaneCount(name)
	}
	if name == "streaming:auto" && lanes != 0 {
		return nil, errors.New("sampler: the sampling order \"streaming:auto\" chooses its own number of lanes " +
			"(shards read at a time); omit the number of lanes, or use \"streaming\"")
	}
	if name == "streaming:auto" {
		return nil, errors.New("sampler: the sampling order \"streaming:auto\" requires a pipeline that reads files; " +
			"replace \"auto\" with the number of shards to read at a time, for example \"streaming:64\"")
	}
	n, err := totalRows(rows)
	if err != nil {
		return nil, err
	}
	if lanes < 0 {
		return nil, fmt.Errorf("sampler: invalid number of lanes %d: must be positive, or 0 for the default", lanes)
	}

	// These orders use lanes.
	switch name {
	case "streaming":
		if global < 1 {
			return nil, errors.New("sampler: the streaming order requires a global batch size; " +
				"create the order with sampler.ForBatch or sampler.Streaming, and pass a positive batch size")
		}
		return Streaming(rows, global, lanes), nil
	case "interleaved", "lanes":
		return Interleaved(rows, lanes), nil
	}

	// The other orders do not.
	if lanes > 0 {
		return nil, fmt.Errorf("sampler: sampling order %q does not support lanes (a limit on the shards read at a time); "+
			"use \"interleaved\", or omit the number of lanes", name)
	}
	switch name {
	case "sequential":
		return Sequential(n), nil
	case "shuffled", "keyed":
		return Shuffled(n), nil
	case "torch":
		return Torch(n), nil
	}
	known := "shuffled, interleaved, torch or sequential"
	if global > 0 {
		known += ", or streaming:auto if several machines download the data"
	}
	return nil, fmt.Errorf("sampler: unknown order %q; use %s", name, known)
}

// cutLaneCount splits a sampling order's name, such as "streaming:64", into the base name and the number of lanes
// (parallel readers). If there is no numeric suffix, it returns name, 0.
func cutLaneCount(name string) (baseName string, lanes int) {
	baseName, suffix, _ := strings.Cut(name, ":")
	lanes, err := strconv.Atoi(suffix)
	if err != nil {
		return name, 0
	}
	return baseName, lanes
}

// totalRows returns the sum of the shards' row counts.
func totalRows(rows []int) (int, error) {
	sum := 0
	for shard, n := range rows {
		if n < 0 {
			return 0, fmt.Errorf("sampler: shard %d has a negative row count %d", shard, n)
		}
		if sum += n; sum < 0 {
			return 0, fmt.Errorf("sampler: the total row count overflows int at shard %d, which has %d rows", shard, n)
		}
	}
	return sum, nil
}

// Sequential returns the order 0, 1, …, n-1. It panics if n is negative.
func Sequential(n int) Order { return sequential(checkLength(n)) }

type sequential int

func (n sequential) Len() int                            { return int(n) }
func (n sequential) String() string                      { return fmt.Sprintf("sequential/1(%d)", int(n)) }
func (n sequential) Epoch(uint64, int) func(pos int) int { return func(pos int) int { return pos } }
func (n sequential) Inverse(uint64, int) func(sample int) int {
	return func(sample int) int { return sample }
}

// Torch returns the order of PyTorch 2's DistributedSampler, bit for bit:
// torch.randperm(n) on the CPU, seeded with seed+epoch. It panics if n is
// negative.
//
// PyTorch uses only the low 32 bits of that sum. So epoch 1 of seed 0 has the
// same order as epoch 0 of seed 1 and of seed 2^32+1. Shuffled has no such
// repetitions.
//
// An epoch uses 4 bytes per sample (8 if n is above 2^31). The order is computed
// as it is read: a million samples take about 0.1 ms before the first sample
// and 2 to 3 ms in total. With 214,748,364 samples or more, PyTorch uses a different
// algorithm, and Epoch computes the whole order first.
func Torch(n int) Order { return torch(checkLength(n)) }

type torch int

func (n torch) Len() int       { return int(n) }
func (n torch) String() string { return fmt.Sprintf("torch/2(%d)", int(n)) }

func (n torch) Epoch(seed uint64, epoch int) func(pos int) int {
	return torchrand.Perm(torchrand.New(seed+uint64(epoch)), int(n))
}

func (n torch) Inverse(seed uint64, epoch int) func(sample int) int {
	at := n.Epoch(seed, epoch)
	if n-1 <= math.MaxInt32 {
		return invert(at, make([]int32, n))
	}
	return invert(at, make([]int64, n))
}

// invert returns the inverse of the permutation sampleAt: a function that maps a sample index to its position. The
// positions are precomputed in table, which must be as long as the permutation.
func invert[T int32 | int64](sampleAt func(pos int) int, table []T) func(sample int) int {
	for pos := range table {
		table[sampleAt(pos)] = T(pos)
	}
	return func(sample int) int { return int(table[sample]) }
}

func checkPosition(pos, n int) {
	if uint(pos) >= uint(n) {
		panic(fmt.Sprintf("sampler: position %d is out of range for %d samples", pos, n))
	}
}

func checkSample(sample, n int) {
	if uint(sample) >= uint(n) {
		panic(fmt.Sprintf("sampler: sample %d is out of range for %d samples", sample, n))
	}
}

// checkLength returns n. It panics if n is negative.
func checkLength(n int) int {
	if n < 0 {
		panic(fmt.Sprintf("sampler: invalid number of samples %d: must not be negative", n))
	}
	return n
}
