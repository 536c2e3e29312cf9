package pinned_test

import (
	"context"
	"fmt"
	"iter"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

var sizes = []int{64, 100 << 10, 9 << 20} // an empty step, 128 images of 784 bytes, 64 images of 147 KiB

// BenchmarkFeeder measures the overhead of a Feeder by comparing one step with a plain memory copy of the same size.
func BenchmarkFeeder(b *testing.B) {
	for _, n := range sizes {
		b.Run(fmt.Sprintf("memcpy/%d", n), func(b *testing.B) {
			h := pinned.NewHost()
			src, _ := h.AllocHost(n)
			dst, _ := h.Alloc(n)
			b.SetBytes(int64(n))
			b.ReportAllocs()
			for b.Loop() {
				copy(dst.Bytes, src)
			}
			h.FreeHost(src)
			h.Free(dst)
			closeAll(b, h)
		})
		b.Run(fmt.Sprintf("feeder/%d", n), func(b *testing.B) {
			h := pinned.NewHost()
			p := pinned.NewPool(h, pinned.PoolConfig{})
			f := pinned.NewFeeder(infiniteSource(b, p, n), h, pinned.FeederConfig{})
			b.SetBytes(int64(n))
			b.ReportAllocs()
			next, stop := iter.Pull2(f.Epoch(b.Context(), 0, 0))
			for b.Loop() {
				if _, err, _ := next(); err != nil {
					b.Fatal(err)
				}
			}
			stop()
			closeAll(b, f, p, h)
		})
	}
}

// infiniteSource returns a source that yields the same n-byte batch forever.
func infiniteSource(b *testing.B, p *pinned.Pool, n int) pinned.Source {
	layout, err := batch.NewLayout([]batch.Field{{Name: "x", Type: batch.Uint8}}, n)
	if err != nil {
		b.Fatal(err)
	}
	step := batch.Step{Samples: make([]int, n)}
	return func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			one, err := batch.New(step, layout, p)
			if err != nil {
				yield(nil, err)
				return
			}
			defer one.Release()
			for yield(one, nil) {
			}
		}
	}
}

func BenchmarkPool(b *testing.B) {
	for _, n := range sizes {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			h := pinned.NewHost()
			p := pinned.NewPool(h, pinned.PoolConfig{})
			b.ReportAllocs()
			for b.Loop() {
				p.Put(mustGet(b, p, n))
			}
			closeAll(b, p, h)
		})
	}
}

// BenchmarkRun measures the round-trip latency of running an empty function on the compute stream.
func BenchmarkRun(b *testing.B) {
	h := pinned.NewHost()
	b.ReportAllocs()
	for b.Loop() {
		h.Run(func() {})
	}
	closeAll(b, h)
}
