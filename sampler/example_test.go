package sampler_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

func ExampleDistributed() {
	for rank := range 3 {
		d := sampler.Distributed{Order: sampler.Shuffled(10), Rank: rank, World: 3, Seed: 42}
		if err := d.Validate(); err != nil {
			fmt.Println(err)
			return
		}
		fmt.Println("rank", rank, "epoch 0", slices.Collect(d.Epoch(0, 0)), "epoch 1", slices.Collect(d.Epoch(1, 0)), "of which padding", d.Padded())
	}
	// Output:
	// rank 0 epoch 0 [1 2 0 4] epoch 1 [1 3 6 2] of which padding 0
	// rank 1 epoch 0 [9 3 5 1] epoch 1 [5 9 8 1] of which padding 1
	// rank 2 epoch 0 [6 7 8 9] epoch 1 [4 7 0 5] of which padding 1
}

// Torch produces the same order as PyTorch's DistributedSampler, here with seed=42 after set_epoch(3).
func ExampleTorch() {
	d := sampler.Distributed{Order: sampler.Torch(10), Rank: 1, World: 2, Seed: 42}
	fmt.Println(slices.Collect(d.Epoch(3, 0)))
	// Output:
	// [6 3 9 8 1]
}

// Three ranks split a global batch of 8 samples. In each step, they together read the same samples as a single rank
// would.
func ExampleDistributed_Batches() {
	const global, world = 8, 3
	for rank := range world {
		d := sampler.Distributed{Order: sampler.Sequential(20), Rank: rank, World: world, Global: global}
		var steps [][]int
		for step := range d.Batches().Epoch(0, 0) {
			steps = append(steps, step.Samples[:step.Rows()])
		}
		fmt.Println(steps)
	}
	// Output:
	// [[0 3 6] [8 11 14] [16 19]]
	// [[1 4 7] [9 12 15] [17]]
	// [[2 5] [10 13] [18]]
}

// A checkpoint saved with two ranks can be resumed with three ranks, or with a different global batch size, but not
// with a different seed.
func ExampleDistributed_Resume() {
	const global = 6
	d := sampler.Distributed{Order: sampler.Shuffled(60), Rank: 0, World: 2, Seed: 1, Global: global}
	checkpoint, err := json.Marshal(d.Cursor(0, 9)) // nine steps of epoch 0 are done
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(string(checkpoint))

	var c sampler.Cursor
	if err := json.Unmarshal(checkpoint, &c); err != nil {
		fmt.Println(err)
		return
	}
	d = sampler.Distributed{Order: sampler.Shuffled(60), Rank: 2, World: 3, Seed: 1, Global: global}
	at, err := d.Resume(c)
	if err != nil {
		fmt.Println(err)
		return
	}
	for step := range d.Batches().Epoch(at.Epoch, at.Step) {
		fmt.Println("rank 2 of 3 continues with", step.Samples)
	}

	d.Global = 9 // position 54 is a multiple of 9, too
	at, err = d.Resume(c)
	fmt.Println("step", at.Step, err)

	d.Seed = 2
	_, err = d.Resume(c)
	fmt.Println(err)
	// Output:
	// {"order":"keyed/1(60)","seed":1,"tail":"pad","global":6,"epoch":0,"step":9}
	// rank 2 of 3 continues with [58 53]
	// step 6 <nil>
	// sampler: the saved state does not match the current run: seed changed from 1 to 2
}

func ExampleRand() {
	flip := func(seed uint64, epoch, sample int) bool { return sampler.Rand(seed, epoch, sample).IntN(2) == 1 }
	for epoch := range 3 {
		fmt.Println(flip(42, epoch, 17)) // the same on every rank and worker
	}
	// Output:
	// true
	// false
	// false
}

// This example packs texts into rows of at most 8 tokens, and loads two rows per step.
func ExamplePacked() {
	texts := [][]int32{{11, 12, 13}, {21, 22}, {31, 32, 33, 34, 35}, {41}, {51, 52, 53, 54}, {61, 62, 63, 64, 65, 66, 67}}
	lengths := make([]int, len(texts))
	for i, text := range texts {
		lengths[i] = len(text)
	}
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		rows := make([][]int32, len(step.Samples))
		for i, sample := range step.Samples {
			rows[i] = texts[sample]
		}
		return batch.From(step, batch.Ragged("tokens", rows))
	}

	rows, err := sampler.Packed(lengths, 8)
	if err != nil {
		fmt.Println(err)
		return
	}
	order := sampler.Distributed{Order: rows, Global: 2}
	fmt.Printf("%.0f %% of the batches is padding\n", 100*order.Waste(0, lengths))
	batches := loader.New(order.Batches(), read, loader.Config{})
	for b, err := range batches.Epoch(context.Background(), 0, 0) {
		if err != nil {
			fmt.Println(err)
			return
		}
		tokens := b.Column("tokens")
		for row, end := range b.Groups[1:] {
			texts := tokens.Offsets[b.Groups[row] : end+1] // the start of each text, and the end of the last
			fmt.Println(batch.View[int32](tokens)[texts[0]:texts[len(texts)-1]])
		}
	}
	// Output:
	// 8 % of the batches is padding
	// [51 52 53 54 21 22]
	// [61 62 63 64 65 66 67 41]
	// [31 32 33 34 35 11 12 13]
}

// This mixture draws 70% of its samples from the first dataset and 30% from the second.
func ExampleMixture() {
	order, err := sampler.Mixture(
		sampler.Dataset{Rows: 1000, Weight: 70}, // samples 0 to 999
		sampler.Dataset{Rows: 5000, Weight: 30}, // samples 1000 to 5999
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	d := sampler.Distributed{Order: order, Global: 10}
	for step := range d.Batches().Epoch(0, 0) {
		fmt.Println(step.Samples)
		if step.Index == 2 {
			break
		}
	}
	// Output:
	// [206 59 732 5648 1160 703 979 60 285 4175]
	// [266 227 1167 2971 154 244 854 314 2474 499]
	// [618 971 4978 5005 882 24 190 1998 445 792]
}

// A run with a global batch size of 6 stops after two steps on two ranks, and resumes on three ranks.
func ExampleDistributed_Resume_otherRanks() {
	order := sampler.Sequential(30)
	saved := sampler.Distributed{Order: order, World: 2, Global: 6}.Cursor(0, 2)

	for rank := range 3 {
		d := sampler.Distributed{Order: order, Rank: rank, World: 3, Global: 6}
		at, err := d.Resume(saved)
		if err != nil {
			fmt.Println(err)
			return
		}
		for step := range d.Batches().Epoch(at.Epoch, at.Step) {
			fmt.Println("rank", rank, step.Samples)
			break
		}
	}
	// Output:
	// rank 0 [12 15]
	// rank 1 [13 16]
	// rank 2 [14 17]
}

// The weights of two sources change at position 60. Each source continues with its next unread sample.
func ExampleStaged_weights() {
	sources := func(a, b int) []sampler.Source {
		return []sampler.Source{
			{ID: 0, Dataset: sampler.Dataset{Rows: 100, Weight: a, Order: sampler.Sequential(100)}},
			{ID: 1, Dataset: sampler.Dataset{Rows: 100, Weight: b, Order: sampler.Sequential(100)}},
		}
	}
	order, err := sampler.Staged(
		sampler.Stage{Length: 200, Sources: sources(1, 1)},
		sampler.Stage{Position: 60, Sources: sources(3, 1)},
	)
	if err != nil {
		fmt.Println(err)
		return
	}
	at := order.Epoch(0, 0)
	var rows [2][]int
	for position := 60; position < 100; position++ {
		sample := at(position)
		rows[sample/100] = append(rows[sample/100], sample%100)
	}
	for source, read := range rows {
		fmt.Println("source", source, "rows", slices.Min(read), "to", slices.Max(read))
	}
	// Output:
	// source 0 rows 30 to 59
	// source 1 rows 30 to 39
}

// Choose replacements for an unreadable sample without using held-out samples. To replace bad samples while
// loading, pass allowed.After to batch.ReplaceBadFrom.
func ExampleDistributed_Allowed() {
	heldOut := []int{4, 5}
	order, err := sampler.Exclude(sampler.Shuffled(8), heldOut)
	if err != nil {
		fmt.Println(err)
		return
	}
	allowed := sampler.Distributed{Order: order}.Allowed()
	const epoch, bad = 0, 3
	fmt.Println(slices.Collect(allowed.After(epoch, bad)))
	fmt.Println(allowed.Has(epoch, 4))
	// Output:
	// [6 7 0 1 2]
	// false
}
