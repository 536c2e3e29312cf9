package local_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// workload is a collective operation that a benchmark repeats on all ranks.
type workload struct {
	name  string
	bytes int
	make  func(ctx context.Context, g *local.Group) (func() error, error)
}

var workloads = func() (all []workload) {
	for _, size := range []struct {
		name  string
		bytes int
	}{{"1 KiB", 1 << 10}, {"16 KiB", 16 << 10}, {"256 KiB", 256 << 10}, {"4 MiB", 4 << 20}, {"64 MiB", 64 << 20}, {"256 MiB", 256 << 20}} {
		all = append(all, workload{size.name, size.bytes, func(ctx context.Context, g *local.Group) (func() error, error) {
			v, err := g.Alloc(size.bytes / 4)
			fillWithTestValues(v.Host)
			return func() error {
				wait, err := g.AllReduce(ctx, v) // the sums overflow to infinity, which does not affect the timing
				if err != nil {
					return err
				}
				return wait()
			}, err
		}})
	}
	return append(all, workload{"all-gather of 8 bytes", 0, func(ctx context.Context, g *local.Group) (func() error, error) {
		mine := make([]byte, 8)
		return func() error {
			_, err := g.AllGather(ctx, mine)
			return err
		}, nil
	}})
}()

func fillWithTestValues(v []float32) {
	for i := range v {
		v[i] = float32(i%1000) / 1000
	}
}

// benchmarkProcesses benchmarks w with one process per rank. It is nil on platforms where ranks cannot be processes.
var benchmarkProcesses func(b *testing.B, ranks int, w workload)

// benchmarkWorkload benchmarks w with goroutines as ranks and, where supported, with processes as ranks.
func benchmarkWorkload(b *testing.B, name string, ranks int, w workload) {
	b.Run(name+"/goroutines", func(b *testing.B) {
		err := local.Spawn(b.Context(), ranks, func(ctx context.Context, g *local.Group) error {
			if g.Rank() == 0 {
				return runBenchmarkLeader(ctx, b, g, w)
			}
			return runBenchmarkFollower(ctx, g, w)
		}).Wait()
		if err != nil {
			b.Error(err)
		}
	})
	if benchmarkProcesses != nil {
		b.Run(name+"/processes", func(b *testing.B) { benchmarkProcesses(b, ranks, w) })
	}
}

// BenchmarkRanks measures how all-reduce and all-gather scale from 2 to 16 ranks, which may exceed the number of
// CPUs. Each rank reduces 4 MiB, so memory traffic grows with the number of ranks.
func BenchmarkRanks(b *testing.B) {
	for _, w := range workloads {
		if w.name != "4 MiB" && w.name != "all-gather of 8 bytes" {
			continue
		}
		for ranks := 2; ranks <= 16; ranks *= 2 {
			benchmarkWorkload(b, fmt.Sprintf("%s/%d", w.name, ranks), ranks, w)
		}
	}
}

// BenchmarkAllReduce compares an all-reduce on two ranks with a memory copy of the same size. Each rank reads and
// writes half of both vectors, so the memory traffic equals that of two copies.
func BenchmarkAllReduce(b *testing.B) {
	for _, w := range workloads {
		benchmarkWorkload(b, w.name, 2, w)
		if w.bytes > 0 {
			b.Run(w.name+"/memcpy", func(b *testing.B) {
				dst, src := make([]float32, w.bytes/4), make([]float32, w.bytes/4)
				fillWithTestValues(src)
				b.SetBytes(int64(w.bytes))
				for b.Loop() {
					copy(dst, src)
				}
			})
		}
	}
}

// runBenchmarkLeader times b.N iterations of w on rank 0, while the other ranks call runBenchmarkFollower. It cannot
// use b.Loop, because all ranks must know the iteration count in advance.
func runBenchmarkLeader(ctx context.Context, b *testing.B, g *local.Group, w workload) error {
	do, err := w.make(ctx, g)
	if err == nil {
		err = do()
	}
	if err != nil {
		return err
	}
	if w.bytes > 0 {
		b.SetBytes(int64(w.bytes))
	}
	b.ReportAllocs()
	b.ResetTimer()
	_, err = g.AllGather(ctx, fmt.Append(nil, b.N))
	for i := 0; i < b.N && err == nil; i++ {
		err = do()
	}
	b.StopTimer()
	return err
}

// runBenchmarkFollower runs w on a rank other than 0, for the number of iterations that rank 0 sends.
func runBenchmarkFollower(ctx context.Context, g *local.Group, w workload) error {
	do, err := w.make(ctx, g)
	if err == nil {
		err = do()
	}
	if err != nil {
		return err
	}
	all, err := g.AllGather(ctx, nil)
	if err != nil {
		return err
	}
	var n int
	if _, err := fmt.Sscan(string(all[0]), &n); err != nil {
		return errors.Join(errors.New("the leader's count"), err)
	}
	for range n {
		if err := do(); err != nil {
			return err
		}
	}
	return nil
}
