package grouptest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
)

// The cases in this file check the results of calls that succeed.

// inputValue returns element i of the pseudorandom test vector for the given rank and seed. The values have mixed
// signs and magnitudes from 2^-20 to 2^20, so their sum depends on the order of addition. If g is [Unordered], they
// are small integers instead.
func inputValue(g Group, rank, seed, i int) float32 {
	x := uint64(rank+1)<<56 ^ uint64(seed+1)<<40 ^ uint64(i)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9 // the finalizer of SplitMix64
	x = (x ^ x>>27) * 0x94d049bb133111eb
	x ^= x >> 31
	if _, ok := g.(unorderedGroup); ok {
		return float32(int(x%2001) - 1000)
	}
	exponent := 107 + uint32(x>>32)%41
	return math.Float32frombits(uint32(x)&0x807fffff | exponent<<23)
}

func inputValues(g Group, rank, seed, n int) []float32 {
	v := make([]float32, n)
	for i := range v {
		v[i] = inputValue(g, rank, seed, i)
	}
	return v
}

// expectedSums returns the expected result of all-reducing the n-element test vectors generated from seed.
func expectedSums(g Group, seed, n int) []float32 {
	sum := inputValues(g, 0, seed, n)
	for rank := 1; rank < g.Size(); rank++ {
		for i := range sum {
			sum[i] += inputValue(g, rank, seed, i)
		}
	}
	return sum
}

// allocValues allocates n values from g and fills them with this rank's test vector for seed.
func allocValues(g Group, seed, n int) (trainer.Floats, error) {
	v, err := g.Alloc(n)
	if err == nil {
		err = v.Write(inputValues(g, g.Rank(), seed, n))
	}
	return v, err
}

// checkEqual returns an error unless v is bitwise identical to want.
func checkEqual(v trainer.Floats, want []float32) error {
	got := make([]float32, v.Len())
	if err := v.Read(got); err != nil {
		return err
	}
	if len(got) != len(want) {
		return fmt.Errorf("got %d values, want %d", len(got), len(want))
	}
	for i := range got {
		if math.Float32bits(got[i]) != math.Float32bits(want[i]) {
			return fmt.Errorf("value %d of %d is %v, want %v", i, len(want), got[i], want[i])
		}
	}
	return nil
}

func allReduceAndWait(ctx context.Context, g Group, v trainer.Floats) error {
	wait, err := g.AllReduce(ctx, v)
	if err != nil {
		return err
	}
	return wait()
}

func testAlloc(ctx context.Context, g Group) error {
	for _, n := range []int{0, 1, 3, 16, 1000, 100_000} {
		v, err := g.Alloc(n)
		if err != nil {
			return err
		}
		if err := checkEqual(v, make([]float32, n)); err != nil {
			return fmt.Errorf("newly allocated memory is not zeroed: %w", err)
		}
		if err := v.Write(inputValues(g, 0, 0, n)); err != nil { // if the next allocation overlaps this one, it will not be zeroed
			return err
		}
		if len(v.Host) > 0 {
			if at := reflect.ValueOf(v.Host).Pointer(); at%64 != 0 {
				return fmt.Errorf("memory at %#x is not aligned to 64 bytes", at)
			}
		}
	}
	for _, n := range []int{-1, math.MaxInt / 8, math.MaxInt, math.MinInt} {
		if _, err := g.Alloc(n); err == nil {
			return fmt.Errorf("Alloc(%d) succeeded, want an error", n)
		}
	}
	return trainer.Barrier(ctx, g)
}

func testAllReduce(ctx context.Context, g Group) error {
	memory, err := g.Alloc(1<<20 + 200)
	if err != nil {
		return err
	}
	var sizes []int
	for n := range 66 { // covers every remainder modulo the cache line and SIMD register sizes
		sizes = append(sizes, n)
	}
	for number, n := range append(sizes, 4095, 1<<20+1) {
		if err := checkAllReduce(ctx, g, memory.Slice(number, number+n+2*guardLen), number); err != nil {
			return fmt.Errorf("AllReduce of %d values: %w", n, err)
		}
	}
	return nil
}

// guardLen is the number of guard values placed on each side of a test vector to detect out-of-bounds writes.
const guardLen = 5

// checkAllReduce fills buf with a test vector surrounded by guard values, and all-reduces the vector. It checks that
// rank 0 has the expected sums, and that all ranks have bitwise identical results.
func checkAllReduce(ctx context.Context, g Group, buf trainer.Floats, seed int) error {
	n := buf.Len() - 2*guardLen
	mine := make([]float32, buf.Len())
	copy(mine[guardLen:], inputValues(g, g.Rank(), seed, n))
	if err := buf.Write(mine); err != nil {
		return err
	}
	wait, err := g.AllReduce(ctx, buf.Slice(guardLen, guardLen+n))
	if err != nil {
		return err
	}
	if err := errors.Join(wait(), wait()); err != nil {
		return err
	}
	if g.Rank() == 0 {
		want := make([]float32, buf.Len())
		copy(want[guardLen:], expectedSums(g, seed, n))
		if err := checkEqual(buf, want); err != nil {
			return err
		}
	}
	if err := buf.Read(mine); err != nil {
		return err
	}
	hash := uint64(14695981039346656037) // FNV-1a over 32-bit words instead of bytes
	for _, x := range mine {
		hash = (hash ^ uint64(math.Float32bits(x))) * 1099511628211
	}
	hashes, err := g.AllGather(ctx, binary.LittleEndian.AppendUint64(nil, hash))
	if err == nil && !slices.Equal(hashes[0], hashes[g.Rank()]) {
		err = errors.New("the all-reduce result is not bitwise identical to the result on rank 0")
	}
	return err
}

// testOverlappingCalls starts many all-reduces with other collective calls in between, waits for them in reverse
// order, and checks all results.
func testOverlappingCalls(ctx context.Context, g Group) error {
	const n = 9
	var vectors []trainer.Floats
	var waits []func() error
	for k := range n {
		v, err := allocValues(g, k, 1000*k)
		if err != nil {
			return err
		}
		wait, err := g.AllReduce(ctx, v)
		if err != nil {
			return err
		}
		vectors, waits = append(vectors, v), append(waits, wait)
		if k%3 == 1 {
			all, err := g.AllGather(ctx, slices.Repeat([]byte{byte(g.Rank()), byte(k)}, k*k*k)) // covers both small and large inputs
			if err != nil {
				return err
			}
			for rank, theirs := range all {
				if !slices.Equal(theirs, slices.Repeat([]byte{byte(rank), byte(k)}, k*k*k)) {
					return fmt.Errorf("AllGather call %d returned incorrect data %v for rank %d", k, theirs, rank)
				}
			}
		}
	}
	last, err := allocValues(g, n, 100)
	if err != nil {
		return err
	}
	if err := g.Broadcast(ctx, last, g.Size()-1); err != nil {
		return err
	}
	for k := n - 1; k >= 0; k-- {
		if err := waits[k](); err != nil {
			return err
		}
		if err := checkEqual(vectors[k], expectedSums(g, k, 1000*k)); err != nil {
			return fmt.Errorf("incorrect result from AllReduce call %d: %w", k, err)
		}
	}
	return checkEqual(last, inputValues(g, g.Size()-1, n, 100))
}

// testRepeatedAllReduce starts three all-reduces on the same vector, and checks that each operates on the result of
// the previous one.
func testRepeatedAllReduce(ctx context.Context, g Group) error {
	const n = 3000
	v, err := allocValues(g, 0, n)
	if err != nil {
		return err
	}
	want := expectedSums(g, 0, n)
	var wait func() error
	for k := range 3 {
		if wait, err = g.AllReduce(ctx, v); err != nil {
			return err
		}
		for i, x := range want {
			for range g.Size() - 1 {
				if k > 0 {
					want[i] += x
				}
			}
		}
	}
	if err := wait(); err != nil {
		return err
	}
	return checkEqual(v, want)
}

func testBroadcast(ctx context.Context, g Group) error {
	for root := range g.Size() {
		for seed, n := range []int{0, 1, 7, 100_001} {
			v, err := allocValues(g, seed, n)
			if err != nil {
				return err
			}
			if err := g.Broadcast(ctx, v, root); err != nil {
				return err
			}
			if err := checkEqual(v, inputValues(g, root, seed, n)); err != nil {
				return fmt.Errorf("incorrect result after a broadcast from rank %d: %w", root, err)
			}
		}
	}
	return nil
}

// testAllGather tests AllGather with inputs whose length differs between ranks.
func testAllGather(ctx context.Context, g Group) error {
	return checkAllGather(ctx, g, func(rank, n int) int { return n * (rank + 1) / g.Size() })
}

// testAllGatherEqual tests AllGather with inputs of the same length on all ranks, for which a group may use a
// different code path.
func testAllGatherEqual(ctx context.Context, g Group) error {
	return checkAllGather(ctx, g, func(_, n int) int { return n })
}

// checkAllGather runs and verifies all-gathers for a range of sizes. For size n, each rank contributes length(rank,
// n) bytes.
func checkAllGather(ctx context.Context, g Group, length func(rank, n int) int) error {
	data := func(rank, k, n int) []byte {
		b := make([]byte, length(rank, n))
		for i := range b {
			b[i] = byte(uint32(i)*2654435761>>13) ^ byte(7*rank+k)
		}
		return b
	}
	for k, n := range []int{0, 1, 5, 0, 1000, 1<<15 - 1, 1 << 15, 1<<15 + 1, 1 << 16, 300_000, 3} {
		all, err := g.AllGather(ctx, data(g.Rank(), k, n))
		if err != nil {
			return err
		}
		if len(all) != g.Size() {
			return fmt.Errorf("AllGather on %d ranks returned %d results, want one per rank", g.Size(), len(all))
		}
		for rank, theirs := range all {
			if !slices.Equal(theirs, data(rank, k, n)) {
				return fmt.Errorf("AllGather call %d returned data that does not match what rank %d sent", k, rank)
			}
			_ = append(theirs, 'x') // must not change the next rank's result
			clear(theirs)
		}
	}
	return nil
}

// testBarrier checks that AllGather does not return on any rank until every rank has called it.
func testBarrier(ctx context.Context, g Group) error {
	for late := range g.Size() {
		if g.Rank() == late {
			<-time.After(5 * time.Millisecond)
		}
		called := time.Now()
		if err := trainer.Barrier(ctx, g); err != nil {
			return err
		}
		returned := time.Now()
		all, err := g.AllGather(ctx, fmt.Append(nil, called.UnixNano()))
		if err != nil {
			return err
		}
		for rank, text := range all {
			if t, err := strconv.ParseInt(string(text), 10, 64); err != nil || t > returned.UnixNano() {
				return fmt.Errorf("AllGather did not act as a barrier: rank %d called it at time %d (parse error: "+
					"%v), but it had already returned on rank %d at time %d", rank, t, err, g.Rank(), returned.UnixNano())
			}
		}
	}
	return nil
}

// testTwoModels checks that the all-reduces of two models with separate buffers can be interleaved.
func testTwoModels(ctx context.Context, g Group) error {
	const n = 1000
	var models [2]trainer.Floats
	for m := range models {
		var err error
		if models[m], err = g.Alloc(2 * n); err != nil {
			return err
		}
	}
	for k := range 10 {
		var waits []func() error
		for i := range 4 { // both halves of both models, in a changing order
			m, half := (i+k)%2, i/2
			part := models[m].Slice(n*half, n*half+n)
			if err := part.Write(inputValues(g, g.Rank(), 4*k+2*m+half, n)); err != nil {
				return err
			}
			wait, err := g.AllReduce(ctx, part)
			if err != nil {
				return err
			}
			waits = append(waits, wait)
		}
		for i := range 4 {
			if err := waits[(i+2*k)%4](); err != nil {
				return err
			}
		}
		for m, v := range models {
			want := append(expectedSums(g, 4*k+2*m, n), expectedSums(g, 4*k+2*m+1, n)...)
			if err := checkEqual(v, want); err != nil {
				return fmt.Errorf("incorrect all-reduce result for model %d in round %d: %w", m, k, err)
			}
		}
	}
	return nil
}

// testInvalidArguments checks that Broadcast rejects an invalid root rank, and that the group remains usable
// afterwards.
func testInvalidArguments(ctx context.Context, g Group) error {
	v, err := allocValues(g, 0, 10)
	if err != nil {
		return err
	}
	for _, root := range []int{-1, g.Size()} {
		if err := g.Broadcast(ctx, v, root); err == nil {
			return fmt.Errorf("broadcast from invalid rank %d (world size %d) succeeded, want an error", root, g.Size())
		}
	}
	return allReduceAndWait(ctx, g, v)
}

func testClose(ctx context.Context, g Group) error {
	v, err := allocValues(g, 0, 10)
	if err != nil {
		return err
	}
	if err := g.Broadcast(ctx, v, 0); err != nil {
		return err
	}
	other := make(chan error)
	go func() { other <- g.Close() }()
	if err := errors.Join(g.Close(), <-other); err != nil {
		return err
	}
	if err := g.Close(); err != nil {
		return fmt.Errorf("the second call to Close failed: %w", err)
	}
	// Host memory stays valid. Device memory may return an error.
	if err := checkEqual(v, inputValues(g, 0, 0, 10)); err != nil && v.Device() == nil {
		return fmt.Errorf("host memory was not preserved after Close: %w", err)
	}
	_, allocErr := g.Alloc(1)
	_, reduceErr := g.AllReduce(ctx, v.Slice(0, 0))
	_, gatherErr := g.AllGather(ctx, nil)
	for i, err := range []error{allocErr, reduceErr, gatherErr, g.Broadcast(ctx, v.Slice(0, 0), 0)} {
		if err == nil || !strings.Contains(err.Error(), "closed") {
			return fmt.Errorf("call %d after Close returned %v, want an error that says the group is closed", i, err)
		}
	}
	return nil
}
