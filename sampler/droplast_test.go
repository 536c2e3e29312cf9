package sampler_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
)

// With DropLast, each rank keeps only the steps in which every rank has a full batch.
func TestDropLastIsConsistentAcrossRanks(t *testing.T) {
	for n := 1; n <= 32; n++ {
		for world := 1; world <= 4; world++ {
			for global := world; global <= 9; global++ {
				for _, tail := range []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven} {
					checkDropLast(t, sampler.Distributed{Order: sampler.Shuffled(n), World: world, Global: global, Tail: tail})
				}
			}
		}
	}
}

// checkDropLast checks that with DropLast, every rank of d yields only the steps in which all ranks have a full
// batch, starting from any step.
func checkDropLast(t *testing.T, d sampler.Distributed) {
	t.Helper()
	all := make([][]batch.Step, d.World)
	want := d.Steps()
	for d.Rank = range d.World {
		plan := d.Batches()
		all[d.Rank] = slices.DeleteFunc(slices.Collect(plan.Epoch(1, 0)), func(s batch.Step) bool { return len(s.Samples) < plan.Size })
		want = min(want, len(all[d.Rank]))
	}
	for d.Rank = range d.World {
		plan := d.Batches()
		plan.DropLast = true
		if plan.Steps() != want {
			t.Fatalf("%+v: %d steps, want %d", d, plan.Steps(), want)
		}
		for skip := range want + 2 {
			got, rest := slices.Collect(plan.Epoch(1, skip)), all[d.Rank][min(skip, want):want]
			if len(got) != len(rest) || len(got) > 0 && !reflect.DeepEqual(got, rest) {
				t.Fatalf("%+v, skip %d: got %v, want %v", d, skip, got, rest)
			}
		}
	}
}

func TestDropLastUsesOverriddenBatchSize(t *testing.T) {
	plan := sampler.Distributed{Order: sampler.Shuffled(30), Global: 8}.Batches()
	plan.Size = 2
	plan.DropLast = true
	if got := len(slices.Collect(plan.Epoch(0, 0))); got != 15 {
		t.Errorf("30 samples make %d steps of 2, want 15", got)
	}
}
