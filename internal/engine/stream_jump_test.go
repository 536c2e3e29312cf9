package engine_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// If a filter drops most rows, a stream packs several shuffle windows together. Resuming with a new packed length
// must not repeat tokens from any of these windows.
func TestLengthChangeInFilteredStreamRepeatsNoTokens(t *testing.T) {
	c := newLongTextCorpus(t, 1, 10_000)
	data := func(length int) engine.Dataset {
		return c.stream(engine.Streaming{}, keepEveryNth(10)).Pack(engine.Packing{Length: length, Strategy: "concat"})
	}
	cfg := engine.Config{GlobalBatch: 2, AllowChanges: true}
	before, at := newRankGroup(t, data(256), cfg, 1).run(4)
	w := newRankGroup(t, data(128), cfg, 1)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	after, _ := w.run(4)
	checkNoRepeats(t, slices.Concat(before, after))
}

// Resuming from a legacy stream/1 cursor with a new packed length must not repeat any tokens. That format stores only
// one bookmark per lane, although the lane may already have delivered rows from its next section.
func TestLengthChangeWithV1CursorRepeatsNoTokens(t *testing.T) {
	a := newCorpus(t, 1, 400, 400)
	b := newCorpus(t, 10_001, 400, 400)
	data := func(length int) engine.Dataset {
		s, packing := engine.Streaming{Lanes: 1, Window: 30}, engine.Packing{Length: length}
		sets := []engine.Dataset{a.stream(s, keepAll).Pack(packing), b.stream(s, keepAll).Pack(packing)}
		return engine.Mix(sets, []float64{0.7, 0.3}, 0)
	}
	cfg := engine.Config{GlobalBatch: 4, AllowChanges: true}
	old := newRankGroup(t, data(64), cfg, 1)
	var before [][][]int
	for range 12 {
		var step [][][]int
		var at sampler.Cursor
		step, at = old.run(1)
		before = append(before, step...)
		w := newRankGroup(t, data(96), cfg, 1)
		if err := w.resume(toV1Cursor(at)); err != nil {
			t.Fatalf("resuming failed: %v", err)
		}
		after, _ := w.run(8)
		checkNoRepeats(t, slices.Concat(before, after))
	}
}

// Resuming with a new packed length from out-of-date bookmarks must warn that documents may be repeated, because the
// steps after those bookmarks were already delivered. The Python package saves out-of-date bookmarks if the reader
// process has exited.
func TestLengthChangeWithStaleBookmarksWarns(t *testing.T) {
	c := newCorpus(t, 1, 400, 400)
	data := func(length int) engine.Dataset {
		return c.stream(engine.Streaming{Window: 10}, keepAll).Pack(engine.Packing{Length: length})
	}
	cfg := engine.Config{GlobalBatch: 2, AllowChanges: true}
	_, at := newRankGroup(t, data(64), cfg, 1).run(2)
	words := strings.Fields(at.Bookmarks)
	for i, word := range words {
		if strings.HasPrefix(word, "#") {
			words[i] += "@0.2" // see tally.RankCounts.Since
		}
	}
	at.Bookmarks = strings.Join(words, " ")
	at.Step = 20
	w := newRankGroup(t, data(32), cfg, 1)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	if w.run(1); !w.hasWarning("documents may be repeated or skipped") || w.hasWarning("skipped steps") {
		t.Errorf("resuming warned %q, want a warning about repeated or skipped documents, and none about skipped steps", w.warnings)
	}
}
