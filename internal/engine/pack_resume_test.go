package engine_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// cursorAfterFirstBatch returns the position of a run with batches of 2 after its first batch.
func cursorAfterFirstBatch(t *testing.T, d engine.Dataset) sampler.Cursor {
	t.Helper()
	p := openDataset(t, d, engine.Config{BatchSize: 2})
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		return p.Cursor(b.Step)
	}
	panic("the epoch is empty")
}

// checkNeedsAllowChanges checks that d resumes from c at step 1 with Config.AllowChanges. Without the option, it
// expects an error that contains cause, or success if cause is empty.
func checkNeedsAllowChanges(t *testing.T, d engine.Dataset, c sampler.Cursor, cause string) {
	t.Helper()
	for _, allow := range []bool{false, true} {
		p := openDataset(t, d, engine.Config{BatchSize: 2, AllowChanges: allow})
		epoch, skip, err := p.Resume(c)
		if cause != "" && !allow {
			if err == nil || !strings.Contains(err.Error(), cause) || !strings.Contains(err.Error(), "Config.AllowChanges") {
				t.Errorf("got the error %v, want one with %q", err, cause)
			}
			continue
		}
		if err != nil || epoch != 0 || skip != 1 {
			t.Fatalf("with AllowChanges %v, Resume = %d, %d, %v; want 0, 1, nil", allow, epoch, skip, err)
		}
		for _, err := range p.Epoch(t.Context(), epoch, skip) {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestDatasetResumesWithOtherPackingOnRequest(t *testing.T) {
	chats, others := filesDataset(writeChats(t)), filesDataset(writeChats(t))
	for name, arrange := range map[string]func(engine.Packing) engine.Dataset{
		"alone": chats.Pack,
		"mixed": func(p engine.Packing) engine.Dataset {
			return engine.Mix([]engine.Dataset{chats.Pack(p), others.Pack(p)}, []float64{1, 2}, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := cursorAfterFirstBatch(t, arrange(engine.Packing{Length: 6}))
			for _, p := range []engine.Packing{{Length: 6, TooLong: "drop"}, {Length: 9}, {Length: 6, Strategy: "concat"}} {
				p.LossMask = "answer"
				checkNeedsAllowChanges(t, arrange(p), c, "the packing has changed")
			}
		})
	}
	c := cursorAfterFirstBatch(t, chats.Select(rowsUpTo(100)).Pack(engine.Packing{Length: 6}))
	p := openDataset(t, chats.Select(rowsUpTo(101)).Pack(engine.Packing{Length: 9}), engine.Config{BatchSize: 2, AllowChanges: true})
	if _, _, err := p.Resume(c); err == nil {
		t.Error("a run resumed on another selection of documents")
	}
}

func TestOldCursorStopsIfPackingHasLearnedPadding(t *testing.T) {
	repeat := func(name string, row ...int32) batch.Column {
		return batch.Ragged(name, mapRows(rowsUpTo(20), func(int) []int32 { return row }))
	}
	tokens := repeat("input_ids", 5, 6, 7, 8)
	const cause = "packing now leaves out padding"
	for name, c := range map[string]struct {
		columns []batch.Column
		cause   string
	}{
		"no padding":               {[]batch.Column{tokens, repeat("attention_mask", 1, 1, 1, 1)}, ""},
		"padding without labels":   {[]batch.Column{tokens, repeat("attention_mask", 1, 1, 1, 0), repeat("labels", 5, 6, 7, -100)}, ""},
		"padding that was learned": {[]batch.Column{tokens, repeat("attention_mask", 1, 1, 1, 0)}, cause},
		"padding that was seen":    {[]batch.Column{tokens, repeat("attention_mask", 0, 1, 1, 1), repeat("labels", -100, 6, 7, 8)}, cause},
		"two sequences":            {[]batch.Column{tokens, repeat("position_ids", 0, 1, 0, 1)}, cause},
	} {
		for source, d := range datasetAndStream(writeShards(t, c.columns...), storage.Options{}) {
			t.Run(name+"/"+source, func(t *testing.T) {
				packed := d.Pack(engine.Packing{Length: 8})
				cursor := cursorAfterFirstBatch(t, packed)
				checkNeedsAllowChanges(t, packed, cursor, "")
				checkNeedsAllowChanges(t, packed, withoutFingerprint(cursor), c.cause)
			})
		}
	}
}

func TestOldCursorContinuesAfterSplittingFirst(t *testing.T) {
	data := filesDataset(writeShards(t, idColumn(40)))
	others := filesDataset(writeShards(t, idColumn(20)))
	train := func(d engine.Dataset) engine.Dataset {
		first, _ := d.Split(0.5, 0, nil)
		return first
	}
	mix := func(a, b engine.Dataset) engine.Dataset {
		return engine.Mix([]engine.Dataset{a, b}, []float64{2, 1}, 0)
	}
	// This mixture repeats no row, so it can still be split. Its cursor looks like that of a mixture that does.
	c := cursorAfterFirstBatch(t, train(mix(data, others)))
	splitFirst := mix(train(data), train(others))
	if _, _, err := openDataset(t, splitFirst, engine.Config{BatchSize: 2}).Resume(c); err == nil {
		t.Error("a run resumed on another split")
	}
	checkNeedsAllowChanges(t, splitFirst, withoutFingerprint(c), "is now split first")
}
