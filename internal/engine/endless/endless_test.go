package endless_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/sampler"
)

// For random configurations of an Endless order, the ranks together read the rows without gaps or duplicates, and
// each rank reads only from the lanes assigned to it.
func TestEndlessReadsEachRowOnce(t *testing.T) {
	for seed := range long.Pick[uint64](t, 400, 80) {
		random := rand.New(rand.NewPCG(seed, 0))
		slots := 1 + random.IntN(8)
		o := &endless.Order{Slots: slots, Global: slots * (1 + random.IntN(4))}
		stage := endless.Stage{Length: 1 + random.IntN(4*o.Global)}
		for id := range 1 + random.IntN(3) {
			o.Sources = append(o.Sources, endless.Source{First: id * 16 * endless.LaneRows, Lanes: 1 + random.IntN(10)})
			stage.Weights = append(stage.Weights, 1+random.IntN(5))
		}
		o.Stages = []endless.Stage{stage}
		world, tail := 1+random.IntN(min(5, o.Global)), sampler.Tail(random.IntN(3))
		whole := o.Deal(seed, 0, 1, sampler.Pad)
		seen := map[int]bool{}
		for epoch := range 12 {
			at := o.Epoch(seed, epoch)
			for index := range whole.Steps() {
				for id, lanes := range whole.Passed(epoch, index) {
					for lane, rows := range lanes {
						if last := o.Sources[id].First + lane*endless.LaneRows + rows - 1; rows > 0 && !seen[last] {
							t.Fatalf("seed %d: Passed includes sample %x, which was not read", seed, last)
						}
					}
				}
				checkReadProgress(t, o, whole, epoch, index, seen)
				want := whole.Step(epoch, index).Samples
				for i, sample := range want {
					if seen[sample] || at(index*o.Global+i) != sample {
						t.Fatalf("seed %d: sample %x is a duplicate, or Step and Epoch disagree on its position", seed, sample)
					}
					seen[sample] = true
				}
				checkEndlessStep(t, o, seed, world, tail, epoch, index, want)
			}
		}
		passed := 0
		for id, lanes := range whole.Passed(12, 0) {
			for lane, rows := range lanes {
				passed += rows
				for row := range rows {
					if !seen[o.Sources[id].First+lane*endless.LaneRows+row] {
						t.Fatalf("seed %d: row %d of lane %d was left out", seed, row, lane)
					}
				}
			}
		}
		if len(seen) != 12*stage.Length || len(seen)-passed > 3*slots*len(o.Sources) {
			t.Fatalf("seed %d: %d rows were read and %d passed, in 12 epochs of %d", seed, len(seen), passed, stage.Length)
		}
	}
}

// checkReadProgress checks that the progress reported by d.Taken and d.Reached matches seen, the set of samples read
// before the given step.
func checkReadProgress(t *testing.T, o *endless.Order, d *endless.Rank, epoch, index int, seen map[int]bool) {
	taken := make([]int, len(o.Sources))
	var reached [][]int
	for _, source := range o.Sources {
		reached = append(reached, make([]int, source.Lanes))
	}
	for sample := range seen {
		id, lane := sample/(16*endless.LaneRows), sample/endless.LaneRows%16
		taken[id]++
		reached[id][lane] = max(reached[id][lane], sample%endless.LaneRows+1)
	}
	if got := d.Taken(epoch, index); !slices.Equal(got, taken) {
		t.Fatalf("%+v: before step %d of epoch %d, Taken is %v, want %v", o, index, epoch, got, taken)
	}
	if got := d.Reached(epoch, index); !slices.EqualFunc(got, reached, slices.Equal) {
		t.Fatalf("%+v: before step %d of epoch %d, Reached is %v, want %v", o, index, epoch, got, reached)
	}
}

// checkEndlessStep checks that the ranks together read the samples in want at the given step, and that each rank
// reads only from its assigned lanes.
func checkEndlessStep(t *testing.T, o *endless.Order, seed uint64, world int, tail sampler.Tail, epoch, index int, want []int) {
	var got, sizes []int
	for rank := range world {
		d := o.Deal(seed, rank, world, tail)
		if index >= d.Steps() {
			if tail != sampler.Drop || len(want) >= world {
				t.Fatalf("seed %d: rank %d lacks step %d", seed, rank, index)
			}
			return
		}
		step := d.Step(epoch, index)
		got = append(got, step.Samples[:step.Rows()]...)
		sizes = append(sizes, len(step.Samples))
		for _, sample := range step.Samples {
			first, end := d.Lanes(o.Sources[sample/(16*endless.LaneRows)].Lanes)
			if lane := sample / endless.LaneRows % 16; lane < first || lane >= end {
				t.Fatalf("seed %d: rank %d has the lanes %d to %d, and reads lane %d", seed, rank, first, end-1, lane)
			}
		}
	}
	if tail == sampler.Drop && len(want) < o.Global {
		want = slices.DeleteFunc(slices.Clone(want), func(sample int) bool { return !slices.Contains(got, sample) })
	}
	even := tail != sampler.Uneven && o.Global%world == 0
	if !slices.Equal(got, want) || slices.Min(sizes) == 0 || even && slices.Min(sizes) != slices.Max(sizes) {
		t.Fatalf("seed %d: with the tail %v, the ranks read %x in batches of %v, want %x", seed, tail, got, sizes, want)
	}
}

func TestEndlessAssignsDisjointLanesToRanks(t *testing.T) {
	o := &endless.Order{Slots: 64, Global: 512, Stages: []endless.Stage{{Length: endless.LaneRows, Weights: []int{1}}}}
	o.Sources = []endless.Source{{Lanes: 32}}
	for rank := range 8 {
		if first, end := o.Deal(0, rank, 8, sampler.Pad).Lanes(32); first != 4*rank || end != first+4 {
			t.Errorf("rank %d has lanes %d to %d, want %d to %d", rank, first, end-1, 4*rank, 4*rank+3)
		}
	}
}
