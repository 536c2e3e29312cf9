package sampler_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

// stagedRun records a simulated run over a mixture whose sources and weights change at random positions.
type stagedRun struct {
	stages []sampler.Stage
	order  sampler.Order
	read   [][2]int // the source ID and row of each sample that was read
	rows   []int    // the row count of each source
}

// newStagedRun simulates a run over a mixture with four random stages. It calls newOrder to create the sampling order
// of each source.
func newStagedRun(t *testing.T, seed uint64, newOrder func(shards []int, global int, random *rand.Rand) sampler.Order) stagedRun {
	random := rand.New(rand.NewPCG(seed, 1))
	global := 1 + random.IntN(40)
	var run stagedRun
	var sources []sampler.Source
	for id := range 1 + random.IntN(9) {
		shards := make([]int, 1+random.IntN(6))
		for i := range shards {
			shards[i] = 1 + random.IntN(1<<random.IntN(7))
		}
		order := newOrder(shards, global, random)
		run.rows = append(run.rows, order.Len())
		sources = append(sources, sampler.Source{ID: id, Dataset: sampler.Dataset{Rows: order.Len(), Order: order}})
	}
	epoch, pos := 0, 0
	for range 4 {
		stage := sampler.Stage{Epoch: epoch, Position: pos, Length: 1 + random.IntN(300)}
		var owners [][2]int
		for _, i := range random.Perm(len(sources))[:1+random.IntN(len(sources))] {
			source := sources[i]
			source.Weight = 1 + random.IntN(1<<random.IntN(6))
			stage.Sources = append(stage.Sources, source)
			for row := range source.Rows {
				owners = append(owners, [2]int{source.ID, row})
			}
		}
		run.stages = append(run.stages, stage)
		var err error
		if run.order, err = sampler.Staged(run.stages...); err != nil {
			t.Fatal(err)
		}
		at := run.order.Epoch(seed, epoch)
		for range random.IntN(400) {
			if pos >= stage.Length {
				epoch, pos = epoch+1, 0
				at = run.order.Epoch(seed, epoch)
			}
			run.read = append(run.read, owners[at(pos)])
			pos++
		}
		if pos >= stage.Length {
			epoch, pos = epoch+1, 0
		}
	}
	return run
}

// Even when a mixture's sources and weights change, no row is repeated until every other row of its source has been
// read.
func TestStagedExhaustsSourceBeforeRepeatingRows(t *testing.T) {
	seeds := long.Pick[uint64](t, 150, 30)
	for name, orderOf := range map[string]func([]int, int, *rand.Rand) sampler.Order{
		"interleaved": func(shards []int, _ int, _ *rand.Rand) sampler.Order { return sampler.Interleaved(shards, 2) },
		"streaming evenly": func(shards []int, global int, random *rand.Rand) sampler.Order {
			return sampler.StreamingEvenly(shards, global, 1+random.IntN(global))
		},
	} {
		for seed := range seeds {
			run := newStagedRun(t, seed, orderOf)
			counts, given := map[[2]int]int{}, map[int]int{}
			for i, sample := range run.read {
				if pass := given[sample[0]] / run.rows[sample[0]]; counts[sample] != pass {
					t.Fatalf("%s, seed %d: sample %d is row %v, which has come %d times before pass %d", name, seed, i, sample, counts[sample], pass)
				}
				counts[sample]++
				given[sample[0]]++
			}
		}
	}
}

// Each rank reads at most 10% more than its share of a mixture's shards, even after the weights change.
func TestStagedPreservesShardLocality(t *testing.T) {
	const world, global, shards, rows = 4, 64, 128, 50
	stage := func(position int, weights ...int) sampler.Stage {
		s := sampler.Stage{Position: position, Length: 3 * shards * rows}
		for id, weight := range weights {
			order := sampler.StreamingEvenly(slices.Repeat([]int{rows}, shards), global, 16)
			s.Sources = append(s.Sources, sampler.Source{ID: id, Dataset: sampler.Dataset{Rows: shards * rows, Weight: weight, Order: order}})
		}
		return s
	}
	for _, stages := range [][]sampler.Stage{{stage(0, 5, 3, 2)}, {stage(0, 5, 3, 2), stage(7*global, 3, 4, 6)}} {
		order, err := sampler.Staged(stages...)
		if err != nil {
			t.Fatal(err)
		}
		for rank := range world {
			used := map[int]bool{}
			for sample := range (sampler.Distributed{Order: order, Global: global, World: world, Rank: rank}).Epoch(0, 7*global/world) {
				used[sample/rows] = true
			}
			if most := 3 * shards / world * 11 / 10; len(used) > most {
				t.Errorf("%d stages: rank %d reads %d shards, want at most %d", len(stages), rank, len(used), most)
			}
		}
	}
}

// When a mixture of StreamingEvenly orders is nested in another mixture, an epoch still contains every sample.
func TestNestedMixtureYieldsEverySample(t *testing.T) {
	source := func(weight int) sampler.Dataset {
		return sampler.Dataset{Rows: 60, Weight: weight, Order: sampler.StreamingEvenly([]int{20, 25, 15}, 6, 2)}
	}
	inner, _ := sampler.Mixture(source(1), source(1))
	outer, err := sampler.Mixture(sampler.Dataset{Rows: 120, Weight: 2, Order: inner}, source(1))
	if err != nil {
		t.Fatal(err)
	}
	samples := slices.Sorted(sampler.Distributed{Order: outer, Global: 6}.Epoch(0, 0))
	if len(slices.Compact(samples)) != 180 {
		t.Errorf("an epoch has %d different samples of 180", len(slices.Compact(samples)))
	}
}

func TestStagedRejectsInvalidStages(t *testing.T) {
	stage := func(epoch, position, rows int) sampler.Stage {
		return sampler.Stage{Epoch: epoch, Position: position, Length: 10, Sources: []sampler.Source{{Dataset: sampler.Dataset{Rows: rows, Weight: 1}}}}
	}
	for want, stages := range map[string][]sampler.Stage{
		"at least one stage":        nil,
		"but contains no samples":   {stage(0, 0, 0), stage(1, 0, 4)},
		"rows cannot be removed":    {stage(0, 0, 5), stage(1, 0, 4)},
		"position 11 of epoch 0":    {stage(0, 0, 5), stage(0, 11, 5)},
		"position 2 of epoch 1":     {stage(0, 0, 5), stage(1, 3, 5), stage(1, 2, 5)},
		"position 0 of epoch -1":    {stage(0, 0, 5), stage(-1, 0, 5)},
		"invalid Stage.Length 0":    {{Sources: stage(0, 0, 5).Sources}, stage(1, 0, 5)},
		fmt.Sprint("epoch ", 1<<62): {stage(0, 0, 5), stage(1<<62, 0, 5)},
	} {
		if _, err := sampler.Staged(stages...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Staged returned error %v, want one containing %q", err, want)
		}
	}
}

func BenchmarkStaged(b *testing.B) {
	var stages []sampler.Stage
	for i := range 20 {
		stage := sampler.Stage{Position: i * 2048 * 100, Length: 1 << 40}
		for id := range 100 {
			order := sampler.StreamingEvenly(slices.Repeat([]int{10_000}, 100), 2048, 8)
			stage.Sources = append(stage.Sources, sampler.Source{ID: id, Dataset: sampler.Dataset{Rows: order.Len(), Weight: 1 + (id+i)%7, Order: order}})
		}
		stages = append(stages, stage)
	}
	for _, n := range []int{1, 20} {
		b.Run(fmt.Sprintf("first step of 100 sources after %d stages", n), func(b *testing.B) {
			for b.Loop() {
				order, _ := sampler.Staged(stages[:n]...)
				sampler.Distributed{Order: order, Global: 2048, World: 8}.StepAt(0)(n * 100)
			}
		})
	}
}
