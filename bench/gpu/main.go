//go:build cuda

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"os"
	"text/tabwriter"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
)

func main() {
	ordinal := flag.Int("gpu", 0, "the number of the GPU")
	largest := flag.Int("mb", 256, "the size of the largest copy in MiB")
	flag.Parse()
	if err := run(*ordinal, *largest<<20); err != nil {
		fmt.Fprintln(os.Stderr, "gpu:", err)
		os.Exit(1)
	}
}

func run(ordinal, largest int) (err error) {
	e, err := gpu.Open(ordinal)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	d := e.Device
	i := d.Info()
	fmt.Printf("GPU %d: %s, %.1f GiB, compute capability %d.%d, driver for CUDA %d.%d, %s\n\n",
		i.Ordinal, i.Name, float64(i.Memory)/(1<<30), i.Major, i.Minor, i.Driver/1000, i.Driver%1000/10, i.UUID)
	if err := measureCopies(d, largest); err != nil {
		return err
	}
	if err := measureOverlap(d); err != nil {
		return err
	}
	return measureAllReduce(e, largest)
}

// measureCopies compares copies to the GPU from page-locked memory with copies
// from the Go heap. The driver copies the latter to page-locked memory first.
func measureCopies(d *cuda.Device, largest int) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 8, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "copy to the GPU\tpage-locked GB/s\tpageable GB/s\tratio\t")
	for n := 64 << 10; n <= largest; n *= 16 {
		m, err := d.Alloc(n)
		if err != nil {
			return err
		}
		locked, err := d.AllocHost(n)
		if err != nil {
			return errors.Join(err, d.Free(m))
		}
		pageable := make([]byte, n)
		for i := range n {
			locked[i], pageable[i] = byte(i*7), byte(i*7)
		}
		fast, err := rate(n, func() error { return copyAndWait(d, m, locked) })
		var slow float64
		if err == nil {
			slow, err = rate(n, func() error { return copyAndWait(d, m, pageable) })
		}
		if err := errors.Join(err, d.FreeHost(locked), d.Free(m)); err != nil {
			return err
		}
		fmt.Fprintf(w, "%d KiB\t%.2f\t%.2f\t%.2f\t\n", n>>10, fast/1e9, slow/1e9, fast/slow)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	m, err := d.Alloc(largest)
	if err != nil {
		return err
	}
	locked, err := d.AllocHost(largest)
	if err == nil {
		err = errors.Join(printUsage(d, m, locked), d.FreeHost(locked))
	}
	return errors.Join(err, d.Free(m))
}

func copyAndWait(d *cuda.Device, m pinned.Mem, src []byte) error {
	f, err := d.Copy(m, src)
	if err != nil {
		return err
	}
	return f.Wait(context.Background())
}

// rate calls f, which processes n bytes, for half a second. It returns the
// bytes per second of the fastest call.
func rate(n int, f func() error) (float64, error) {
	best := time.Duration(1 << 62)
	for begin := time.Now(); time.Since(begin) < time.Second/2; {
		one := time.Now()
		if err := f(); err != nil {
			return 0, err
		}
		best = min(best, time.Since(one))
	}
	return float64(n) / best.Seconds(), nil
}

// measureOverlap copies batches of 64 images, of 147 KiB each, while the GPU
// computes for as long as a copy takes. If copies and compute overlap
// completely, the epoch takes as long as the copies alone.
func measureOverlap(d *cuda.Device) (err error) {
	const steps, rows, row = 50, 64, 3 * 224 * 224
	pool := pinned.NewPool(d, pinned.PoolConfig{})
	layout, err := batch.NewLayout([]batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{row}}}, rows)
	if err != nil {
		return err
	}
	source := func(_ context.Context, _, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			b, err := batch.New(batch.Step{Samples: make([]int, rows)}, layout, pool)
			if err != nil {
				yield(nil, err)
				return
			}
			defer b.Release()
			for i := range b.Slab {
				b.Slab[i] = byte(i * 7)
			}
			for range steps - skip {
				if !yield(b, nil) {
					return
				}
			}
		}
	}
	feeder := pinned.NewFeeder(source, d, pinned.FeederConfig{})
	defer func() { err = errors.Join(err, feeder.Close(), pool.Close()) }()
	epoch := func(compute time.Duration) (time.Duration, error) {
		begin := time.Now()
		for _, err := range feeder.Epoch(context.Background(), 0, 0) {
			if err == nil && compute > 0 {
				err = d.Do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), compute) })
			}
			if err != nil {
				return 0, err
			}
		}
		return time.Since(begin), d.Sync(context.Background())
	}
	if _, err := epoch(0); err != nil { // allocate the memory before measuring
		return err
	}
	copied, err := epoch(0)
	if err != nil {
		return err
	}
	both, err := epoch(copied / steps)
	if err != nil {
		return err
	}
	fmt.Printf("\noverlap, %d batches of %.1f MB: copies alone %v, with as much compute %v: %.0f %% of the copies overlap\n",
		steps, float64(layout.Size())/1e6, copied.Round(time.Microsecond), both.Round(time.Microsecond),
		100*(2-both.Seconds()/copied.Seconds()))
	return nil
}
