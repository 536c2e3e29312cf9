package sampler_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// squaresOrder is an Order that is not a permutation: it squares each position modulo the length, so samples can be
// repeated or omitted.
type squaresOrder int

func (n squaresOrder) Len() int       { return int(n) }
func (n squaresOrder) String() string { return fmt.Sprintf("squares/1(%d)", int(n)) }
func (n squaresOrder) Epoch(_ uint64, epoch int) func(pos int) int {
	return func(pos int) int { return (pos*pos + epoch) % int(n) }
}

// SampleAt and Visits locate each sample at the step, rank and row where Epoch yields it.
func TestSampleLookupsMatchEpoch(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	const seed, epoch = 5, 3
	isSelected := long.OneIn(t, 5)
	for n := range 24 {
		orders := []sampler.Order{sampler.Sequential(n), sampler.Shuffled(n), sampler.Torch(n), squaresOrder(n)}
		if n > 4 {
			orders = append(orders, sampler.Interleaved([]int{n - 4, 0, 3, 1}, 2))
		}
		for _, order := range orders {
			if !isSelected() {
				continue
			}
			for _, tail := range []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven} {
				for _, world := range []int{0, 1, 2, 3, 5, 8} {
					for _, global := range []int{0, 8, 10} {
						checkVisits(t, sampler.Distributed{Order: order, World: world, Seed: seed, Tail: tail, Global: global}, epoch)
					}
				}
			}
		}
	}
}

// checkVisits checks that d.SampleAt and d.Visits agree with d.Epoch on every rank, and find nothing for out-of-range
// arguments.
func checkVisits(t *testing.T, d sampler.Distributed, epoch int) {
	t.Helper()
	name := fmt.Sprintf("%v, world %d, %v, global %d", d.Order, d.World, d.Tail, d.Global)
	want := make([][]sampler.Visit, d.Order.Len())
	world := max(1, d.World)
	for d.Rank = range world {
		share := 1
		if d.Global > 0 {
			share = sampler.PerRank(d.Global, d.World, d.Rank)
		}
		i := 0
		for sample := range d.Epoch(epoch, 0) {
			v := sampler.Visit{Step: i / share, Rank: d.Rank, Row: i % share}
			want[sample] = append(want[sample], v)
			if got, err := d.SampleAt(epoch, v.Step, v.Row); got != sample || err != nil {
				t.Fatalf("%s: SampleAt(%+v) = %d, %v, want %d", name, v, got, err, sample)
			}
			i++
		}
		for _, beyond := range [][2]int{{i / share, i % share}, {0, share}, {-1, 0}, {0, -1}, {1 << 62, 0}} {
			if got, err := d.SampleAt(epoch, beyond[0], beyond[1]); err == nil {
				t.Fatalf("%s: rank %d: SampleAt(%v) = %d, want an error", name, d.Rank, beyond, got)
			}
		}
	}
	d.Rank = 0
	for sample, visits := range want {
		got := d.Visits(epoch, sample)
		order := func(a, b sampler.Visit) int {
			return cmp.Or(cmp.Compare(a.Step, b.Step), cmp.Compare(a.Row, b.Row), cmp.Compare(a.Rank, b.Rank))
		}
		slices.SortFunc(got, order)
		slices.SortFunc(visits, order)
		if !slices.Equal(got, visits) {
			t.Fatalf("%s: Visits(%d) = %+v, want %+v", name, sample, got, visits)
		}
	}
	if got := append(d.Visits(epoch, -1), d.Visits(epoch, d.Order.Len())...); got != nil {
		t.Fatalf("%s: Visits of samples that don't exist: %+v", name, got)
	}
}

// Visits finds a sample's step, rank and row even if the epoch is too long to enumerate.
func TestVisitsLocatesSampleInHugeDataset(t *testing.T) {
	rows := slices.Repeat([]int{1 << 40}, 1000)
	for _, order := range []sampler.Order{sampler.Shuffled(1000 << 40), sampler.Interleaved(rows, 0)} {
		d := sampler.Distributed{Order: order, World: 7, Rank: 5, Global: 1000}
		for step := 1; step < 1<<40; step = 3*step + 1 {
			sample, err := d.SampleAt(1, step, 17)
			if err != nil {
				t.Fatal(err)
			}
			if got, want := d.Visits(1, sample), (sampler.Visit{Step: step, Rank: 5, Row: 17}); len(got) != 1 || got[0] != want {
				t.Errorf("%v: Visits(%d) = %+v, want %+v", order, sample, got, want)
			}
		}
	}
}

func ExampleDistributed_Visits() {
	d := sampler.Distributed{Order: sampler.Shuffled(60_000), World: 4, Seed: 1, Global: 128}
	fmt.Printf("%+v\n", d.Visits(2, 4711)) // in epoch 2
	d.Rank = 3
	fmt.Println(d.SampleAt(2, 100, 7))
	// Output:
	// [{Step:124 Rank:1 Row:9}]
	// 45980 <nil>
}
