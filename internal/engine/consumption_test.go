package engine_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// Consumed reports exactly the rows and tokens that the training loop received, even if the run skips steps, leaves
// epochs early, and resumes with a different world size or gradient accumulation.
func TestConsumedMatchesDeliveredRows(t *testing.T) {
	for seed := range numRandomCases(t, 12) {
		random := rand.New(rand.NewPCG(seed, 6))
		d := randomStream(t, random)
		cfg := engine.Config{Seed: seed, GlobalBatch: 12, Tail: randomChoice(random, sampler.Pad, sampler.Drop, sampler.Uneven)}
		cfg.Warn = func(string) {}
		want := make([]engine.Consumption, 3)
		var at sampler.Cursor
		for range 4 {
			cfg.World, cfg.Accumulation = 1+random.IntN(3), 1+random.IntN(2)
			steps, skipped := 1+random.IntN(4), random.IntN(3)
			var cursors []sampler.Cursor
			for cfg.Rank = range cfg.World {
				p := openDataset(t, d, cfg)
				epoch, skip, err := p.Resume(at)
				if err != nil {
					t.Fatal(err)
				}
				last := consumeSteps(t, p, epoch, skip, steps, cfg.Accumulation, want)
				last = consumeSteps(t, p, last.Epoch, last.Index+1+skipped*cfg.Accumulation, steps, cfg.Accumulation, want)
				cursors = append(cursors, p.Cursor(last))
				p.Close()
			}
			got, err := engine.Consumed(cursors...)
			if err != nil {
				t.Fatal(err)
			}
			for i, source := range got {
				if source.Rows != want[i].Rows || source.Packed && (source.Tokens != want[i].Tokens || source.Padding != want[i].Padding) {
					t.Fatalf("seed %d: source %d has %+v, want %+v", seed, i, source, want[i])
				}
			}
			if _, err := engine.Consumed(cursors[0]); (err != nil) != (cfg.World > 1) {
				t.Errorf("seed %d: the cursor of one of %d ranks gives the error %v", seed, cfg.World, err)
			}
			at, _ = engine.JoinCursors(cursors...)
		}
	}
}

// consumeSteps reads the given number of optimizer steps, and adds each source's rows, tokens and padding to counts.
// It returns the position of the last batch.
func consumeSteps(t *testing.T, p *engine.Pipeline, epoch, skip, steps, accumulation int, counts []engine.Consumption) (last batch.Step) {
	for b, err := range p.Epochs(t.Context(), epoch, skip, epoch+9) {
		if err != nil {
			t.Fatal(err)
		}
		last = batch.Step{Epoch: b.Epoch, Index: b.Index}
		for i := range b.Rows() {
			count := &counts[0]
			if b.Sources != nil {
				count = &counts[b.Sources[i]]
			}
			count.Rows++
			ids := b.Column("input_ids").Row(i)
			if ids.Type == batch.Int64 {
				all := batch.View[int64](ids)
				tokens := len(slices.DeleteFunc(slices.Clone(all), func(id int64) bool { return id == 0 }))
				count.Tokens += tokens
				count.Padding += len(all) - tokens
			}
		}
		if (b.Index+1)%accumulation == 0 || b.Index+1 == p.Steps() {
			steps--
		}
		if steps == 0 {
			break
		}
	}
	return last
}
