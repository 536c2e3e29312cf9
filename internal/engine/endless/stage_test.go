package endless_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// expectedSlots returns the slot (an independent sequence of samples) that supplies each row of a step. The rows are
// spread evenly over the slots, and the assignment is rotated by the given offset.
func expectedSlots(rows, slots, offset int) (all []int) {
	for i := 0; len(all) < rows; i++ {
		if slot := i*slots/rows - offset%slots; slot >= 0 {
			all = append(all, slot)
		}
	}
	return all
}

// When the global batch size of an Endless order changes at random steps, each slot (an independent sequence of
// samples) still yields the same rows as in an uninterrupted run, and the ranks still divide each step correctly.
func TestEndlessContinuesAfterBatchSizeChange(t *testing.T) {
	for seed := range long.Pick[uint64](t, 300, 50) {
		random := rand.New(rand.NewPCG(seed, 1))
		slots, length := 1+random.IntN(8), 1+random.IntN(60)
		o := &endless.Order{Slots: slots, Global: slots}
		var weights []int
		for id := range 1 + random.IntN(3) {
			o.Sources = append(o.Sources, endless.Source{First: id * 16 * endless.LaneRows, Lanes: 1 + random.IntN(10)})
			weights = append(weights, 1+random.IntN(5))
		}
		plain := *o
		plain.Stages = []endless.Stage{{Length: endless.LaneRows, Weights: weights}}
		unbroken := plain.Deal(seed, 0, 1, sampler.Pad)
		given, seen := make([]int, slots), map[int]bool{}
		epoch, position := 0, 0
		for range 6 {
			o.Global = 1 + random.IntN(20)
			o.Stages = append(o.Stages, endless.Stage{Length: length, Weights: weights, Global: o.Global, From: [2]int{epoch, position}})
			if err := o.Validate(); err != nil {
				t.Fatal(err)
			}
			world, tail := 1+random.IntN(min(5, o.Global)), sampler.Tail(random.IntN(3))
			if tail == sampler.Drop && position%o.Global != 0 { // pipelines never use this combination
				tail = sampler.Pad
			}
			whole := o.Deal(seed, 0, 1, sampler.Pad)
			index := whole.Steps() - (length-position+o.Global-1)/o.Global
			turn := (position + o.Global - 1) / o.Global
			for range random.IntN(12) {
				var want []int
				rows, rowsTurn := min(o.Global, length-position), epoch
				if rows == o.Global {
					rowsTurn = turn
					turn++
				}
				at := o.Epoch(seed, epoch)
				for i, slot := range expectedSlots(rows, slots, rowsTurn) {
					want = append(want, unbroken.Step(0, given[slot]).Samples[slot])
					given[slot]++
					if at(position+i) != want[i] {
						t.Fatalf("seed %d: position %d of epoch %d has sample %d, want %d", seed, position+i, epoch, at(position+i), want[i])
					}
				}
				checkReadProgress(t, o, whole, epoch, index, seen)
				checkLowWaterMarks(t, o, whole.Passed(epoch, index), seen)
				checkEndlessStep(t, o, seed, 1, sampler.Pad, epoch, index, want)
				checkEndlessStep(t, o, seed, world, tail, epoch, index, want)
				checkBatchSizes(t, o, seed, world, epoch, index, rows)
				for _, sample := range want {
					seen[sample] = true
				}
				index++
				position += rows
				if position == length {
					epoch, index, position = epoch+1, 0, 0
				}
			}
			o.Stages[len(o.Stages)-1].To = [2]int{epoch, position}
		}
		if len(seen) != epoch*length+position || slices.Max(given)-slices.Min(given) > 8 {
			t.Fatalf("seed %d: read %d distinct rows, want %d*%d+%d; rows per slot are %v, want them within 8 of each other",
				seed, len(seen), epoch, length, position, given)
		}
	}
}

// checkLowWaterMarks checks that the first passed[source][lane] rows of each lane are all in seen, the set of samples
// read so far.
func checkLowWaterMarks(t *testing.T, o *endless.Order, passed [][]int, seen map[int]bool) {
	for id, lanes := range passed {
		for lane, rows := range lanes {
			for row := range rows {
				if !seen[o.Sources[id].First+lane*endless.LaneRows+row] {
					t.Fatalf("%+v: Passed includes row %d of lane %d, which was not read", o, row, lane)
				}
			}
		}
	}
}

// checkBatchSizes checks that each rank receives exactly its per-rank batch size in a full step, and at most that
// many rows in a partial step.
func checkBatchSizes(t *testing.T, o *endless.Order, seed uint64, world, epoch, index, rows int) {
	for rank := range world {
		size, share := len(o.Deal(seed, rank, world, sampler.Pad).Step(epoch, index).Samples), sampler.PerRank(o.Global, world, rank)
		if size > share || size < share && rows == o.Global {
			t.Fatalf("%+v: rank %d of %d has %d of %d rows", o, rank, world, size, rows)
		}
	}
}

func TestEndlessRanksShareFewLanesAtAnyBatchSize(t *testing.T) {
	for _, global := range []int{7, 21, 63, 448, 1000} {
		o := &endless.Order{Slots: 64, Global: global, Sources: []endless.Source{{Lanes: 64}}}
		o.Stages = []endless.Stage{{Length: endless.LaneRows, Weights: []int{1}, Global: global}}
		read := 0
		for rank := range 7 {
			first, end := o.Deal(0, rank, 7, sampler.Pad).Lanes(64)
			read += end - first
		}
		if read > 64+6 {
			t.Errorf("at a global batch of %d, 7 ranks read %d lanes, want at most 64 plus 6 shared between adjacent ranks", global, read)
		}
	}
}

// The table under "Slots, lanes, stages and bookmarks" in the package comment is correct on 2 and on 4 ranks.
func TestEndlessMatchesPackageDocExample(t *testing.T) {
	const a, b, c = 0, endless.LaneRows, 2 * endless.LaneRows // the first sample of each lane
	sources := []endless.Source{{Lanes: 2}, {First: c, Lanes: 1}}
	stages := []endless.Stage{
		{Length: 400, Weights: []int{1}, To: [2]int{0, 8}},
		{Length: 400, Weights: []int{1, 1}, From: [2]int{0, 8}},
	}
	for step, want := range [][]int{
		{a, a + 1, b, b + 1},
		{a + 2, a + 3, b + 2, b + 3},
		{a + 4, a + 5, c + 2, c + 3},
		{c, c + 1, b + 4, b + 5},
	} {
		o := &endless.Order{Slots: 4, Global: 4, Sources: sources, Stages: stages[:1+step/2]}
		for _, world := range []int{2, 4} {
			var got []int
			for rank := range world {
				got = append(got, o.Deal(0, rank, world, sampler.Pad).Step(0, step).Samples...)
			}
			if !slices.Equal(got, want) {
				t.Errorf("step %d on %d ranks: got %v, want %v", step, world, got, want)
			}
		}
	}
}
