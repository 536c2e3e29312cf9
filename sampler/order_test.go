package sampler_test

import (
	"bytes"
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/internal/torchrand"
	"github.com/shardfeed/shardfeed/sampler"
)

var update = flag.Bool("update", false, "rewrite testdata/golden.txt")

// Orders, random numbers and fingerprints must match testdata/golden.txt, so that runs can resume with newer versions
// of the library. If you change an order, increment its version.
func TestOrdersMatchGoldenFile(t *testing.T) {
	var text bytes.Buffer
	print := func(format string, args ...any) { fmt.Fprintf(&text, format, args...) }
	for _, seed := range []uint64{0, 1, math.MaxUint64} {
		for _, epoch := range []int{0, 1, 1_000_000} {
			for _, n := range []int{2, 3, 5, 10, 30} {
				print("%v seed %d epoch %d: %v\n", sampler.Shuffled(n), seed, epoch, epochSamples(sampler.Shuffled(n), seed, epoch))
			}
			for _, n := range []int{1000, 60_000, 65_537, 1_281_167, 1e9, math.MaxInt} {
				order := sampler.Shuffled(n)
				at := order.Epoch(seed, epoch)
				print("%v seed %d epoch %d: %d %d %d … %d\n", order, seed, epoch, at(0), at(1), at(2), at(n-1))
			}
			ragged := sampler.Interleaved([]int{3, 0, 1, 7, 4}, 3)
			print("%v seed %d epoch %d: %v\n", ragged, seed, epoch, epochSamples(ragged, seed, epoch))
			for _, order := range listBasedOrders() {
				d := sampler.Distributed{Order: order, Seed: seed}
				print("%v seed %d epoch %d: %v\n", order, seed, epoch, slices.Collect(d.Epoch(epoch, 0))[:30])
			}
			r := sampler.Rand(seed, epoch, 17)
			print("rand seed %d epoch %d sample 17: %d %d %v\n", seed, epoch, r.Uint64(), r.Uint32(), r.Float64())
			for _, order := range []sampler.Order{sampler.Sequential(10), sampler.Shuffled(100_000), sampler.Torch(100_000)} {
				d := sampler.Distributed{Order: order, Seed: seed, Tail: sampler.Drop, Global: 96}
				print("fingerprint of %v seed %d epoch %d: %016x\n", order, seed, epoch, d.Fingerprint(epoch))
			}
		}
	}
	const name = "testdata/golden.txt"
	if *update {
		if err := os.WriteFile(name, text.Bytes(), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	got, lines := strings.Split(text.String(), "\n"), strings.Split(string(want), "\n")
	for i := range max(len(got), len(lines)) {
		if i >= len(got) || i >= len(lines) || got[i] != lines[i] {
			t.Fatalf("line %d of %s differs: %q, want %q", i+1, name, got[min(i, len(got)-1)], lines[min(i, len(lines)-1)])
		}
	}
}

func TestOrdersPanicOnInvalidArguments(t *testing.T) {
	for want, f := range map[string]func(){
		"sampler: invalid number of samples -1: must not be negative":                   func() { sampler.Sequential(-1) },
		"sampler: invalid number of samples -2: must not be negative":                   func() { sampler.Shuffled(-2) },
		"sampler: invalid number of samples -3: must not be negative":                   func() { sampler.Torch(-3) },
		"sampler: position 10 is out of range for 10 samples":                           func() { sampler.Shuffled(10).Epoch(0, 0)(10) },
		"sampler: position -1 is out of range for 10 samples":                           func() { sampler.Shuffled(10).Epoch(0, 0)(-1) },
		"sampler: the lanes argument of Interleaved must not be negative, but got -1":   func() { sampler.Interleaved(nil, -1) },
		"sampler: shard 1 has a negative row count -3":                                  func() { sampler.Interleaved([]int{4, -3}, 1) },
		"sampler: position 0 is out of range for 0 samples":                             func() { sampler.Interleaved([]int{0}, 1).Epoch(0, 0)(0) },
		"sampler: sample 4 is out of range for 4 samples":                               func() { sampler.Interleaved([]int{4}, 1).(ordering.Invertible).Inverse(0, 0)(4) },
		"sampler: sample -1 is out of range for 4 samples":                              func() { sampler.Shuffled(4).(ordering.Invertible).Inverse(0, 0)(-1) },
		"sampler: invalid number of samples -9223372036854775808: must not be negative": func() { sampler.Interleaved([]int{math.MaxInt, 1}, 1) },
	} {
		if p := recoverPanic(f); p != want {
			t.Errorf("panics with %v, want %s", p, want)
		}
	}
}

// Torch seeds its generator with seed+epoch modulo 2^64, even if the epoch is negative.
func TestTorchAddsEpochToSeed(t *testing.T) {
	for _, tt := range []struct {
		seed  uint64
		epoch int
		sum   uint64
	}{
		{0, 0, 0}, {40, 2, 42}, {42, 0, 42}, {math.MaxUint64, 43, 42}, {43, -1, 42}, {0, -1, math.MaxUint64}, {1<<32 + 40, 2, 42},
	} {
		want := torchrand.Perm(torchrand.New(tt.sum), 50)
		for pos, sample := range epochSamples(sampler.Torch(50), tt.seed, tt.epoch) {
			if sample != want(pos) {
				t.Errorf("seed %d, epoch %d: sample %d at position %d, want %d", tt.seed, tt.epoch, sample, pos, want(pos))
				break
			}
		}
	}
}

// Several goroutines can read the same epoch of an order concurrently. Run this test with -race.
func TestOrdersAreSafeForConcurrentUse(t *testing.T) {
	for _, order := range []sampler.Order{sampler.Sequential(500), sampler.Shuffled(500), sampler.Torch(500), sampler.Interleaved([]int{100, 150, 250}, 2)} {
		want, at := epochSamples(order, 1, 2), order.Epoch(1, 2)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				for pos, sample := range want {
					if got := at(pos); got != sample {
						t.Errorf("%v: position %d has sample %d, want %d", order, pos, got, sample)
					}
				}
			})
		}
		all.Wait()
	}
}

func TestRandIsDeterministicAndUnbiased(t *testing.T) {
	draw := func(seed uint64, epoch, sample int) [2]uint64 {
		r := sampler.Rand(seed, epoch, sample)
		return [2]uint64{r.Uint64(), r.Uint64()}
	}
	seen := map[[2]uint64]string{}
	var bits [64]int
	for seed := range uint64(10) {
		for epoch := range 10 {
			for sample := range 10 {
				got, name := draw(seed, epoch, sample), fmt.Sprintf("seed %d epoch %d sample %d", seed, epoch, sample)
				if got != draw(seed, epoch, sample) {
					t.Errorf("%s: two generators differ", name)
				}
				if seen[got] != "" {
					t.Errorf("%s has the same numbers as %s", name, seen[got])
				}
				seen[got] = name
				for b := range bits {
					bits[b] += int(got[0] >> b & 1)
				}
			}
		}
	}
	for b, ones := range bits { // expect 500 of 1,000, within 5 standard deviations of 15.8 each
		if ones < 421 || ones > 579 {
			t.Errorf("bit %d of the first draw is set in %d of 1,000", b, ones)
		}
	}
}

// Starting an epoch of Shuffled makes at most two small allocations, and reading a sample makes none.
func TestShuffledAllocations(t *testing.T) {
	order := sampler.Shuffled(1e9)
	epoch := 0
	if n := testing.AllocsPerRun(100, func() { epoch++; order.Epoch(1, epoch) }); n > 2 {
		t.Errorf("a new epoch of Shuffled allocates %v times", n)
	}
	const epochs = 1000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for epoch := range epochs {
		order.Epoch(1, epoch)
	}
	runtime.ReadMemStats(&after)
	if n := (after.TotalAlloc - before.TotalAlloc) / epochs; n > 1024 {
		t.Errorf("a new epoch of Shuffled takes %d bytes", n)
	}
	d := sampler.Distributed{Order: order, World: 8}
	take := func(samples int) func() {
		return func() {
			left := samples
			for range d.Epoch(0, 0) {
				if left--; left == 0 {
					break
				}
			}
		}
	}
	if few, many := testing.AllocsPerRun(10, take(1)), testing.AllocsPerRun(10, take(1000)); many > few {
		t.Errorf("1 sample takes %v allocations, 1,000 take %v", few, many)
	}
}

// BenchmarkTorchEpoch reports the best time to compute an epoch's permutation, for comparison with the best time of
// torch.randperm(n).
func BenchmarkTorchEpoch(b *testing.B) {
	for _, n := range []int{1e6, 1e7, 1e8} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			best := time.Hour
			for epoch := range b.N {
				began := time.Now()
				sampler.Torch(n).Epoch(1, epoch)(n - 1) // reading the last position computes the whole permutation
				best = min(best, time.Since(began))
			}
			b.ReportMetric(float64(best.Nanoseconds())/float64(n), "best-ns/sample")
		})
	}
}

// BenchmarkScale shows how the cost of an order grows with its size, relative
// to the smallest size. It measures starting an epoch, skipping to its middle,
// and reading one position.
func BenchmarkScale(b *testing.B) {
	shards := func(n int) sampler.Order {
		rows := make([]int, n)
		for i := range rows {
			rows[i] = sampler.PerRank(1e9, n, i)
		}
		return sampler.Interleaved(rows, 0)
	}
	for _, scale := range []struct {
		name  string
		order func(n int) sampler.Order
		sizes []int
	}{
		{"keyed/samples", sampler.Shuffled, []int{1e3, 1e5, 1e7, 1e9}},
		{"torch/samples", sampler.Torch, []int{1e3, 1e5, 1e7}},
		{"lanes/shards", shards, []int{1, 100, 10_000, 100_000}},
	} {
		for _, cost := range []string{"epoch", "skip", "index"} {
			var smallest float64
			for _, n := range scale.sizes {
				order := scale.order(n)
				b.Run(fmt.Sprintf("%s=%d/%s", scale.name, n, cost), func(b *testing.B) {
					b.ReportAllocs()
					d := sampler.Distributed{Order: order}
					at, pos, i := order.Epoch(0, 0), 0, 0
					for b.Loop() {
						switch i++; cost {
						case "epoch":
							order.Epoch(0, i)
						case "skip":
							for range d.Epoch(i, order.Len()/2) {
								break
							}
						case "index":
							at(pos)
							if pos++; pos == order.Len() {
								pos = 0
							}
						}
					}
					ns := float64(b.Elapsed().Nanoseconds()) / float64(b.N)
					if smallest == 0 {
						smallest = ns
					}
					b.ReportMetric(ns/smallest, "×smallest")
				})
			}
		}
	}
}

// BenchmarkDistributed measures how long one rank takes to iterate over an epoch.
func BenchmarkDistributed(b *testing.B) {
	const n = 1_000_000
	for _, order := range []sampler.Order{sampler.Sequential(n), sampler.Shuffled(n), sampler.Torch(n)} {
		for _, global := range []int{0, 100} {
			b.Run(fmt.Sprintf("%v/global=%d", order, global), func(b *testing.B) {
				d := sampler.Distributed{Order: order, Rank: 1, World: 3, Global: global}
				b.ReportAllocs()
				b.SetBytes(int64(8 * d.Len()))
				epoch := 0
				for b.Loop() {
					for range d.Epoch(epoch, 0) {
					}
					epoch++
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(d.Len()), "ns/sample")
			})
		}
	}
}

func BenchmarkRand(b *testing.B) {
	b.ReportAllocs()
	sample := 0
	for b.Loop() {
		sampler.Rand(1, 2, sample).Uint64()
		sample++
	}
}

func BenchmarkFingerprint(b *testing.B) {
	b.ReportAllocs()
	d := sampler.Distributed{Order: sampler.Shuffled(1e9)}
	for b.Loop() {
		d.Fingerprint(1)
	}
}
