package compat

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

// allSamplingOrders returns an example of each kind of sampler.Order.
func allSamplingOrders(t *testing.T) []sampler.Order {
	const n = 23
	must := func(order sampler.Order, err error) sampler.Order {
		check(t, err)
		return order
	}
	lengths, weights, ids := make([]int, 2*n), make([]float64, n), make([]int, n)
	for i := range lengths {
		lengths[i] = 1 + i*i%13
	}
	for i := range n {
		weights[i], ids[i] = float64(i%4), 100-3*i
	}
	rows := []int{5, 0, 7, 1, 6, 4}
	return []sampler.Order{
		sampler.Sequential(n),
		sampler.Shuffled(n),
		sampler.Torch(n),
		sampler.Interleaved(rows, 0),
		sampler.Interleaved(rows, 2),
		must(sampler.Weighted(weights, n)),
		must(sampler.Subset(sampler.Shuffled(n), ids)),
		must(sampler.Exclude(sampler.Shuffled(n), []int{3, 17})),
		must(sampler.Mixture(sampler.Dataset{Rows: 16, Weight: 1}, sampler.Dataset{Rows: 7, Weight: 2, Order: sampler.Torch(7)})),
		must(sampler.Bucketed(lengths, 24)),
		must(sampler.Packed(lengths, 24)),
	}
}

// Resuming from a sampler cursor that an earlier release saved yields the same rows as in that release, with world
// sizes 1 and 2.
func TestResumeFromOldSamplerCursors(t *testing.T) {
	forReleasesSince(t, first, testResumeFromOldSamplerCursors)
}

func testResumeFromOldSamplerCursors(t *testing.T, r release) {
	var runs []sampler.Distributed
	var cursors []string
	for _, order := range allSamplingOrders(t) {
		for _, at := range []struct {
			tail sampler.Tail
			left int // steps until the end of the epoch
		}{{sampler.Pad, 3}, {sampler.Drop, 2}, {sampler.Uneven, 2}, {sampler.Pad, 0}} {
			d := sampler.Distributed{Order: order, Seed: 1<<63 + 5, Tail: at.tail, Global: 4}
			text, err := json.Marshal(d.Cursor(1, d.Steps()-at.left))
			check(t, err)
			runs, cursors = append(runs, d), append(cursors, string(text))
		}
	}
	var got []string
	for i, text := range r.fixtureLines(t, "cursors.jsonl", cursors) {
		var saved sampler.Cursor
		check(t, json.Unmarshal([]byte(text), &saved))
		d := runs[i]
		for d.World = 1; d.World <= 2; d.World++ {
			for d.Rank = range d.World {
				at, err := d.Resume(saved)
				check(t, err)
				line := fmt.Sprintf("cursor %d, rank %d of %d, epoch %d, step %d:", i+1, d.Rank, d.World, at.Epoch, at.Step)
				for step := range d.Batches().Epoch(at.Epoch, at.Step) {
					line += fmt.Sprint(" ", step.Samples)
					if len(step.Groups) > 0 {
						line += fmt.Sprint(" groups ", step.Groups)
					}
					if step.Padded > 0 {
						line += fmt.Sprint(" padded ", step.Padded)
					}
				}
				got = append(got, line)
			}
		}
	}
	r.checkFixture(t, "cursors.txt", got)
}
