package sampler_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/stagetest"
	"github.com/shardfeed/shardfeed/sampler"
)

// randomTextLengths returns n log-normally distributed text lengths, capped at 2,048 tokens.
func randomTextLengths(n int) []int {
	random, lengths := rand.New(rand.NewPCG(1, 2)), make([]int, n)
	for i := range lengths {
		lengths[i] = min(2048, int(math.Exp(5+random.NormFloat64())))
	}
	return lengths
}

type orderConstructor func(lengths []int, tokens int) (sampler.Order, error)

var constructors = map[string]orderConstructor{"bucketed": sampler.Bucketed, "packed": sampler.Packed}

// checkGroups builds the named order ("bucketed" or "packed"), and checks that no group of samples exceeds the token
// limit and that an epoch contains each sample exactly once. Samples with a negative length must be skipped.
func checkGroups(t *testing.T, name string, lengths []int, tokens, epoch int) {
	t.Helper()
	order := must(constructors[name](lengths, tokens))
	d := sampler.Distributed{Order: order, Seed: 1, Tail: sampler.Uneven, Global: 3}
	seen := make([]int, len(lengths))
	for step := range d.Batches().Epoch(epoch, 0) {
		for g, end := range step.Groups[1:] {
			sum, longest := 0, 0
			for _, sample := range step.Samples[step.Groups[g]:end] {
				seen[sample]++
				sum += lengths[sample]
				longest = max(longest, lengths[sample])
			}
			if n := end - step.Groups[g]; n == 0 || name == "packed" && sum > tokens || name == "bucketed" && n*longest > tokens {
				t.Fatalf("%v: a group has %d samples with %d tokens, the longest has %d", order, n, sum, longest)
			}
		}
	}
	for sample, n := range seen {
		if want := min(1, lengths[sample]+1); n != max(0, want) {
			t.Fatalf("%v: sample %d of length %d appears %d times, want %d", order, sample, lengths[sample], n, max(0, want))
		}
	}
}

// FuzzGroups checks that Bucketed and Packed respect the token limit and yield each sample once, for arbitrary sample
// lengths.
func FuzzGroups(f *testing.F) {
	f.Add([]byte{}, uint8(0))
	f.Add([]byte{0, 0, 0, 255, 255}, uint8(3))
	f.Add([]byte{7, 1, 30, 2, 9, 9, 9, 12, 30, 5}, uint8(30))
	f.Fuzz(func(t *testing.T, text []byte, tokens uint8) {
		lengths := make([]int, len(text))
		for i, c := range text {
			lengths[i] = int(int8(c)) % (int(tokens) + 2)
		}
		for name := range constructors {
			checkGroups(t, name, lengths, int(tokens)+1, 2)
		}
	})
}

func TestBucketedAndPackedYieldEachSampleOnce(t *testing.T) {
	for name := range constructors {
		for _, n := range []int{1, 10, 5000} {
			checkGroups(t, name, randomTextLengths(n), 2048, 0)
			checkGroups(t, name, randomTextLengths(n), 10_000, 1)
		}
		checkGroups(t, name, make([]int, 100), 7, 0) // empty samples count as one token
	}
}

// Packed fills its rows like a brute-force best-fit-decreasing algorithm, which puts each text into the fullest row
// that has enough space.
func TestPackedIsBestFit(t *testing.T) {
	lengths := randomTextLengths(3000)
	var want []int // unused tokens in each row
	for _, n := range slices.Backward(slices.Sorted(slices.Values(lengths))) {
		best := -1
		for row, free := range want {
			if free >= n && (best < 0 || free < want[best]) {
				best = row
			}
		}
		if best < 0 {
			best, want = len(want), append(want, 2048)
		}
		want[best] -= n
	}
	var got []int
	for step := range (sampler.Distributed{Order: must(sampler.Packed(lengths, 2048)), Global: 1}).Batches().Epoch(0, 0) {
		free := 2048
		for _, sample := range step.Samples {
			free -= lengths[sample]
		}
		got = append(got, free)
	}
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the unused space in Packed's %d rows differs from that in the reference's %d rows", len(got), len(want))
	}
}

// Waste returns the fraction of a batch that is padding. The fraction is much smaller for Bucketed and Packed than
// for a plain shuffle.
func TestWaste(t *testing.T) {
	lengths := randomTextLengths(20_000)
	for _, tt := range []struct {
		order      sampler.Order
		global     int
		from, upTo float64
	}{
		{sampler.Shuffled(len(lengths)), 32, 0.7, 0.9},
		{must(sampler.Bucketed(lengths, 8192)), 1, 0.01, 0.08},
		{must(sampler.Packed(lengths, 2048)), 8, 0, 0.002},
	} {
		d := sampler.Distributed{Order: tt.order, Global: tt.global}
		if got := d.Waste(0, lengths); got < tt.from || got > tt.upTo {
			t.Errorf("%v: %.4f of a batch is padding, want %v to %v", tt.order, got, tt.from, tt.upTo)
		}
	}
	lengths = []int{3, 1, 2, 2}
	for _, tt := range []struct {
		order sampler.Order
		world int
		want  float64
	}{
		{sampler.Sequential(4), 1, 1 - 8.0/(2*3+2*2)},
		{sampler.Sequential(3), 2, 1 - 5.0/(3+2)}, // rank 0 has no padding
		{must(sampler.Packed(lengths, 5)), 1, 1 - 8.0/10},
		{must(sampler.Packed([]int{-1, -1}, 5)), 1, 0},
	} {
		got := sampler.Distributed{Order: tt.order, World: tt.world, Global: 2}.Waste(0, lengths)
		if math.IsNaN(got) || math.Abs(got-tt.want) > 1e-9 {
			t.Errorf("%v: %v of a batch is padding, want %v", tt.order, got, tt.want)
		}
	}
}

// listBasedOrders returns one example of each order that is built from a list of weights, indices, datasets or
// lengths.
func listBasedOrders() []sampler.Order {
	lengths := make([]int, 200)
	for i := range lengths {
		lengths[i] = i * i * 7919 % 1009
	}
	return []sampler.Order{
		must(sampler.Weighted([]float64{1, 2, 3, 0, 5}, 100)),
		must(sampler.Subset(sampler.Shuffled(50), epochSamples(sampler.Shuffled(100), 0, 0)[:50])),
		must(sampler.Exclude(sampler.Shuffled(100), []int{5, 17, 99})),
		must(sampler.Mixture(sampler.Dataset{Rows: 30, Weight: 2}, sampler.Dataset{Rows: 70, Weight: 1})),
		must(sampler.Bucketed(lengths, 2048)),
		must(sampler.Packed(lengths, 2048)),
	}
}

// Each step contains the same samples for any world size, all ranks have the same number of steps, and iteration can
// start at any step.
func TestStepsAreIndependentOfWorldSize(t *testing.T) {
	for _, order := range listBasedOrders() {
		var want [][]int
		for world := 1; world <= 5; world++ {
			var got [][]int
			for rank := range world {
				d := sampler.Distributed{Order: order, Rank: rank, World: world, Seed: 3, Global: 6}
				stagetest.Seek(t, d.Batches().Epoch, 2)
				if rank == 0 {
					stagetest.Seek(t, d.Epoch, 2)
				}
				steps := slices.Collect(d.Batches().Epoch(2, 0))
				if len(steps) != d.Steps() {
					t.Errorf("%v: rank %d of %d has %d steps, want %d", order, rank, world, len(steps), d.Steps())
				}
				got = append(got, make([][]int, max(0, len(steps)-len(got)))...)
				for i, step := range steps {
					got[i] = append(got[i], step.Samples[:step.Rows()]...)
				}
			}
			for i := range got {
				slices.Sort(got[i])
			}
			if want == nil {
				want = got
			} else if !reflect.DeepEqual(got, want) {
				t.Errorf("%v: %d ranks read different samples than a single rank", order, world)
			}
		}
		d := sampler.Distributed{Order: order, World: 2, Seed: 3, Global: 6}
		at, err := sampler.Distributed{Order: order, Rank: 2, World: 3, Seed: 3, Global: 6}.Resume(d.Cursor(1, 2))
		if err != nil || at != d.Cursor(1, 2) {
			t.Errorf("%v: resume on another number of ranks: %v, %v", order, at, err)
		}
	}
}

// For weighted, filtered, mixed, bucketed and packed orders, SampleAt and Visits locate each sample at the step, rank
// and row where Batches yields it.
func TestSampleLookupsMatchBatches(t *testing.T) {
	for _, order := range listBasedOrders() {
		want := map[int][]sampler.Visit{}
		d := sampler.Distributed{Order: order, World: 2, Seed: 3, Global: 4}
		for index := range d.Steps() {
			for d.Rank = range 2 {
				for step := range d.Batches().Epoch(1, index) {
					for row, sample := range step.Samples {
						want[sample] = append(want[sample], sampler.Visit{Step: index, Rank: d.Rank, Row: row})
						if got, err := d.SampleAt(1, index, row); err != nil || got != sample {
							t.Fatalf("%v: rank %d, step %d, row %d: %d, %v, want %d", order, d.Rank, index, row, got, err, sample)
						}
					}
					if _, err := d.SampleAt(1, index, len(step.Samples)); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("has %d rows in step %d", len(step.Samples), index)) {
						t.Errorf("%v: SampleAt past the last row returned error %v, want one with the row count", order, err)
					}
					break
				}
			}
		}
		for sample, visits := range want {
			got := d.Visits(1, sample)
			if len(got) != len(visits) {
				t.Errorf("%v: sample %d is visited at %v, want %v", order, sample, got, visits)
			}
			for _, v := range got {
				if !slices.Contains(visits, v) {
					t.Errorf("%v: sample %d is visited at %v, want %v", order, sample, got, visits)
				}
			}
		}
	}
}

// Few samples that share a batch in one epoch share a batch again in the next epoch.
func TestBucketedReshufflesEachEpoch(t *testing.T) {
	lengths := randomTextLengths(5000)
	d := sampler.Distributed{Order: must(sampler.Bucketed(lengths, 8192)), Global: 1}
	neighbours := func(epoch int) map[[2]int]bool {
		pairs := map[[2]int]bool{}
		for step := range d.Batches().Epoch(epoch, 0) {
			samples := slices.Sorted(slices.Values(step.Samples))
			for i, a := range samples {
				for _, b := range samples[i+1:] {
					pairs[[2]int{a, b}] = true
				}
			}
		}
		return pairs
	}
	first, again := neighbours(0), 0
	for pair := range neighbours(1) {
		if first[pair] {
			again++
		}
	}
	if share := float64(again) / float64(len(first)); share > 0.15 { // a bucket contains about 12 batches
		t.Errorf("%.2f of the sample pairs share a batch again, want at most 0.15", share)
	}
}

func TestBucketedAndPackedErrors(t *testing.T) {
	for want, f := range map[string]func() (sampler.Order, error){
		"sampler: sample 1 has length 6, which exceeds the limit of 5 tokens; raise the limit, or set the sample's length to -1 to skip it": func() (sampler.Order, error) {
			return sampler.Packed([]int{5, 6}, 5)
		},
		"sampler: invalid token limit 0: must be at least 1": func() (sampler.Order, error) { return sampler.Bucketed([]int{0}, 0) },
		"cannot be passed to Subset, Exclude or Mixture; to skip a sample, set its length to -1": func() (sampler.Order, error) {
			return sampler.Exclude(must(sampler.Packed([]int{5}, 5)), []int{0})
		},
	} {
		if order, err := f(); err == nil || !strings.Contains(err.Error(), want) || order != nil {
			t.Errorf("got %v, %v; want an error containing %q", order, err, want)
		}
	}
}

// BenchmarkLists measures the time per sample and the padding fraction of Weighted, Exclude, Mixture, Bucketed and
// Packed, with Shuffled as the baseline.
func BenchmarkLists(b *testing.B) {
	const n = 1_000_000
	lengths, weights := randomTextLengths(n), make([]float64, n)
	for i, l := range lengths {
		weights[i] = float64(l)
	}
	for _, order := range []sampler.Order{
		sampler.Shuffled(n),
		must(sampler.Weighted(weights, n)),
		must(sampler.Exclude(sampler.Shuffled(n), epochSamples(sampler.Shuffled(n), 0, 0)[:100])),
		must(sampler.Mixture(sampler.Dataset{Rows: n / 2, Weight: 7}, sampler.Dataset{Rows: n / 4, Weight: 2}, sampler.Dataset{Rows: n / 4, Weight: 1})),
		must(sampler.Bucketed(lengths, 8192)),
		must(sampler.Packed(lengths, 2048)),
	} {
		name, _, _ := strings.Cut(order.String(), "/")
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			d, samples := sampler.Distributed{Order: order, Global: 32}, 0
			var last batch.Step
			for epoch := 0; b.Loop(); epoch++ {
				for last = range d.Batches().Epoch(epoch, 0) {
					samples += len(last.Samples)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(samples), "ns/sample")
			b.ReportMetric(100*d.Waste(0, lengths), "%padding")
		})
	}
}
