package view

import (
	"iter"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestPrefetchSchedule checks that the schedule yields only the rows that belong to each table, from any
// starting step. The tables must share the work, so that each step is computed about once.
func TestPrefetchSchedule(t *testing.T) {
	const sources, rows = 20, 100
	r := &Reader{schema: schema{set: &Set{numSamples: sources * rows, childStarts: prefixSums(slices.Repeat([]int{rows}, sources))}}}
	for i := range sources {
		r.tables = append(r.tables, &sourceTable{index: i})
		r.set.children = append(r.set.children, &Set{table: r.tables[i], numSamples: rows})
	}
	samplesOf := func(epoch, index int) []int {
		random := rand.New(rand.NewPCG(uint64(epoch), uint64(index)))
		return []int{random.IntN(r.set.numSamples), random.IntN(r.set.numSamples), random.IntN(r.set.numSamples)}
	}
	for _, steps := range []int{0, 1, 2 * spanSteps, 1000} {
		computed := 0
		f := &prefetchSchedule{reader: r, steps: func(epoch, skip int) iter.Seq[batch.Step] {
			return func(yield func(batch.Step) bool) {
				for i := skip; i < steps && yield(batch.Step{Samples: samplesOf(epoch, i)}); i++ {
					computed++
				}
			}
		}}
		for source, table := range r.tables {
			for epoch := range 2 {
				index := (sources - source) * 7 // later tables start earlier
				for step := range f.stepsForTable(table)(epoch, index) {
					var want []int
					for _, sample := range samplesOf(epoch, index) {
						if sample/rows == source {
							want = append(want, sample%rows)
						}
					}
					if step.Epoch != epoch || step.Index != index || !slices.Equal(step.Samples, want) {
						t.Fatalf("source %d sees step %d of epoch %d as %+v, want the rows %v", source, index, epoch, step, want)
					}
					index++
				}
				if want := max(steps, (sources-source)*7); index != want {
					t.Errorf("source %d ends before step %d, want %d", source, index, want)
				}
			}
		}
		if computed > 2*(steps+sources*spanSteps) {
			t.Errorf("2 epochs of %d steps were computed as %d steps", steps, computed)
		}
	}
}
