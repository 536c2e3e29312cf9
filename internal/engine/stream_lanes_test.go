package engine_test

import (
	"context"
	"os"
	"reflect"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/sampler"
)

func resumeRankGroup(t *testing.T, d engine.Dataset, cfg engine.Config, ranks int, at sampler.Cursor) *rankGroup {
	t.Helper()
	w := newRankGroup(t, d, cfg, ranks)
	if err := w.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	return w
}

// When a stream resumes with a different number of lanes, the unread rows are divided evenly among the new lanes. No
// document is repeated until nearly all documents have been delivered.
func TestNewLaneCountRedistributesRemainingRows(t *testing.T) {
	c := newCorpus(t, 1, slices.Repeat([]int{300}, 16)...)
	for _, lanes := range [][2]int{{2, 16}, {4, 16}, {16, 4}, {4, 8}} {
		data := func(lanes int) engine.Dataset {
			return c.stream(engine.Streaming{Lanes: lanes, Window: 100}, keepAll)
		}
		cfg := engine.Config{GlobalBatch: 16, AllowChanges: true}
		before, at := newRankGroup(t, data(lanes[0]), cfg, 2).run(107)
		after, at := resumeRankGroup(t, data(lanes[1]), cfg, 3, at).run(185) // 193 steps remain in the pass
		checkNoRepeats(t, slices.Concat(before, after))
		if consumed, err := engine.Consumed(at); err != nil || consumed[0].LeftOut != 0 || consumed[0].Passes != 0 {
			t.Errorf("with lanes %v, Consumed = %+v, %v; want LeftOut 0, Passes 0 and no error", lanes, consumed, err)
		}
	}
}

func TestResumeKeepsLaneCountWithoutAllowChanges(t *testing.T) {
	c := newCorpus(t, 1, 50, 50, 50, 50)
	cfg := engine.Config{GlobalBatch: 4}
	first := newRankGroup(t, c.stream(engine.Streaming{Lanes: 2}, keepAll), cfg, 1)
	_, at := first.run(5)
	want, _ := first.run(10)
	for _, cfg.AllowChanges = range []bool{false, true} {
		w := resumeRankGroup(t, c.stream(engine.Streaming{Lanes: 4}, keepAll), cfg, 1, at)
		if got, _ := w.run(10); !reflect.DeepEqual(got, want) || !w.hasWarning("continues to use the 2 stream lanes") {
			t.Errorf("resuming with Lanes 4 gave rows %v and warnings %q, want %v and a warning that the run keeps 2 lanes",
				got, w.warnings, want)
		}
		at = stripPendingRows(at) // with an older release's cursor, even AllowChanges keeps the lanes
	}
}

// One of 1,024 ranks gets a warning that suggests more lanes, and resumes from its cursor with that setting. It must
// then transform at most twice as many documents as it delivers.
func TestSuggestedLaneCountAvoidsRedundantTransforms(t *testing.T) {
	var corpora []*corpus
	for i := range 2 {
		c := newCorpus(t, 1+1000*i, 200)
		for file := 1; file < 1024; file++ {
			if err := os.Link(c.filePath(0), c.filePath(file)); err != nil {
				t.Fatal(err)
			}
		}
		corpora = append(corpora, c)
	}
	rank := func(lanes int, weights ...float64) *rankGroup {
		var sets []engine.Dataset
		for _, c := range corpora {
			sets = append(sets, c.stream(engine.Streaming{Lanes: lanes, Window: 50}, keepAll).Pack(engine.Packing{Length: 64}))
		}
		w := &rankGroup{t: t}
		cfg := engine.Config{BatchSize: 1, Rank: 517, World: 1024, AllowChanges: true}
		cfg.Warn = w.recordWarning
		w.ranks = append(w.ranks, openDataset(t, engine.Mix(sets, weights, 0), cfg))
		return w
	}
	first := rank(0, 99, 1)
	_, at := first.run(3)
	first.close()
	if !first.hasWarning("set Streaming.Lanes to 1024") {
		t.Fatalf("the first run warned %q, want advice to set Streaming.Lanes to 1024", first.warnings)
	}
	second := rank(1024, 70, 30)
	if err := second.resume(at); err != nil {
		t.Fatalf("resuming failed: %v", err)
	}
	transformed := func() int { return int(corpora[0].rowsTransformed.Load() + corpora[1].rowsTransformed.Load()) }
	before := transformed()
	steps, _ := second.run(300)
	delivered := len(slices.DeleteFunc(flatten(steps), func(token int) bool { return token%100 != 1 }))
	if made := transformed() - before; made > 2*delivered || !second.hasWarning("may be repeated or skipped") || second.hasWarning("ranks share") {
		t.Errorf("the resumed run transformed %d documents to deliver %d, and warned %q; want at most %d transformed, a warning about repeats, and none about shared lanes",
			made, delivered, second.warnings, 2*delivered)
	}
}

// After a filter change, a run resumes from the cursor of only one rank. It warns, and the lanes of the other ranks
// resume within about one shuffle window of their true positions.
func TestResumeFromOneRankApproximatesOtherLanes(t *testing.T) {
	const lanes, window = 4, 20
	c := newCorpus(t, 1, 300, 100, 200, 200, 150, 250, 200, 200)
	for _, length := range []int{0, 64} {
		data := func(blocked int) engine.Dataset {
			d := c.stream(engine.Streaming{Lanes: lanes, Window: window}, dropEveryNth(blocked))
			if length > 0 {
				return d.Pack(engine.Packing{Length: length})
			}
			return d
		}
		cfg := engine.Config{GlobalBatch: lanes, AllowChanges: true}
		_, at := newRankGroup(t, data(1<<30), cfg, lanes).run(10)
		w := resumeRankGroup(t, data(9), cfg, lanes, at)
		_, cursors, err := w.tryRun(60)
		if err != nil {
			t.Fatalf("reading steps failed: %v", err)
		}
		documents := func(w *rankGroup) map[int]bool {
			steps, _ := w.run(40)
			found := map[int]bool{}
			for _, value := range flatten(steps) {
				if length > 0 {
					value /= 100
				}
				found[value] = true
			}
			return found
		}
		want := documents(w)
		nearby := resumeRankGroup(t, data(9), cfg, 2, cursors[1])
		got := documents(nearby)
		missed := 0
		for id := range want {
			if !got[id] {
				missed++
			}
		}
		if missed > (lanes-1)*window || !nearby.hasWarning("documents may be repeated or skipped") {
			t.Errorf("resuming at length %d missed %d of %d documents and warned %q, want at most %d missed and a warning about skipped documents",
				length, missed, len(want), nearby.warnings, (lanes-1)*window)
		}
		_, at = nearby.run(1)
		cfg.AllowChanges = false
		again, _ := resumeRankGroup(t, data(9), cfg, 1, at).run(5)
		if want, _ := nearby.run(5); !reflect.DeepEqual(again, want) {
			t.Errorf("a later resume gives %v, want %v", again, want)
		}
	}
}

// A cursor for 64 lanes of 1,500 documents each stays below 64 KB. If the transform calls SetInputs, the cursor can
// list all undelivered rows. Otherwise the lists are incomplete, so resuming with a new packed length skips
// documents, warns, and counts them in LeftOut.
func TestCursorsStayBelow64KB(t *testing.T) {
	long.Test(t)
	s := &scenarioSource{corpus: newCorpus(t, 1, slices.Repeat([]int{1500}, 64)...), copies: 1, blocked: 1 << 30, weight: 1}
	for _, s.callsSetInputs = range []bool{true, false} {
		h := &resumeScenario{t: t, sources: []*scenarioSource{s}, cfg: engine.Config{GlobalBatch: 64}, seen: map[documentKey][]int{}}
		var w *rankGroup
		for _, h.packing.Length = range []int{1024, 256} {
			w = h.resume(1, true)
			var steps [][][]int
			steps, h.at = w.run(5)
			h.recordTokens(steps)
			if size := len(h.at.Order) + len(h.at.Bookmarks); size > 63_000 {
				t.Errorf("the cursor's order and bookmarks have %d bytes, want at most 63000", size)
			}
		}
		consumed, err := engine.Consumed(h.at)
		if err != nil || (consumed[0].LeftOut == 0) != s.callsSetInputs || w.hasWarning("could not record them") == s.callsSetInputs {
			t.Errorf("Consumed = %+v, %v with warnings %q; want no error, and both a nonzero LeftOut and a warning about unrecorded documents: %t",
				consumed, err, w.warnings, !s.callsSetInputs)
		}
	}
}

// When packing keeps a large extra column, a stream must not buffer a whole shuffle window of transformed rows. Here,
// a window would contain 2,000 documents with 1 MiB of pixels each.
func TestStreamLimitsBufferingOfLargeColumns(t *testing.T) {
	c := newCorpus(t, 1, 2000)
	pixels := make([]float32, 1<<18)
	var made atomic.Int64
	transform := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		var documents [][]int32
		for i := range rows.Len() {
			id, _ := strconv.Atoi(rows.Text("text", i))
			documents = append(documents, documentTokens(id))
		}
		made.Add(int64(rows.Len()))
		return []batch.Column{batch.Ragged("input_ids", documents), batch.Ragged("pixels", slices.Repeat([][]float32{pixels}, rows.Len()))}, nil
	}
	d := engine.Stream(c.dir, engine.Streaming{Transform: transform}).Pack(engine.Packing{Length: 64, Keep: engine.Keep("pixels")})
	w := newRankGroup(t, d, engine.Config{GlobalBatch: 1, Workers: 2}, 1)
	steps, _ := w.run(5)
	if made.Load() > 300 {
		t.Errorf("reading %d tokens made the transform produce %d MiB, want at most 300 MiB", len(flatten(steps)), made.Load())
	}
}

// With AllowChanges, a run can resume with Packing.TooLong set to "drop", and then omits documents longer than a
// packed row. This is the suggested fix when a long document makes a run with Packing.Keep fail.
func TestResumeCanStartDroppingLongDocuments(t *testing.T) {
	c := newCorpus(t, 1, 300)
	data := func(tooLong string) engine.Dataset {
		return c.stream(engine.Streaming{}, keepAll).Pack(engine.Packing{Length: 36, TooLong: tooLong})
	}
	cfg := engine.Config{GlobalBatch: 2}
	before, at := newRankGroup(t, data(""), cfg, 1).run(10)
	checkErrorContains(t, newRankGroup(t, data("drop"), cfg, 1).resume(at), "Packing.TooLong", "Config.AllowChanges")
	cfg.AllowChanges = true
	after, _ := resumeRankGroup(t, data("drop"), cfg, 1, at).run(40)
	checkNoRepeats(t, slices.Concat(before, after))
	if slices.ContainsFunc(flatten(after), func(token int) bool { return len(documentTokens(token/100)) > 36 }) {
		t.Errorf("tokens after resuming = %v, want none from documents of more than 36 tokens", flatten(after))
	}
}

// If a run resumes without its earlier filter, it delivers the rows that the filter had dropped from the current
// shuffle window.
func TestRemovingFilterDeliversPreviouslyDroppedRows(t *testing.T) {
	s := &scenarioSource{corpus: newCorpus(t, 1, 200), callsSetInputs: true, copies: 1, blocked: 2, weight: 1}
	h := &resumeScenario{t: t, sources: []*scenarioSource{s}, cfg: engine.Config{GlobalBatch: 2}, seen: map[documentKey][]int{}}
	h.packing.Length = 64
	steps, at := h.resume(1, false).run(3)
	h.recordTokens(steps)
	h.at, s.blocked, s.isExact = at, 1<<30, true
	steps, h.at = h.resume(1, true).run(1)
	h.recordTokens(steps)
	h.checkLostDocuments(s, h.finishPasses()[0])
}

// If a file in the current shuffle window is deleted, a run with SkipBad and AllowChanges resumes without repeating
// any tokens.
func TestResumeAfterFileDeletionRepeatsNoTokens(t *testing.T) {
	c := newCorpus(t, 1, 100, 100, 100)
	s := engine.Streaming{Lanes: 1, Options: storage.Options{SkipBad: 1, Skipped: func(error) {}}}
	d := c.stream(s, keepAll).Pack(engine.Packing{Length: 64})
	cfg := engine.Config{GlobalBatch: 2, AllowChanges: true}
	before, at := newRankGroup(t, d, cfg, 1).runAndClose(15)
	if err := os.Remove(c.filePath(1)); err != nil {
		t.Fatal(err)
	}
	after, _ := resumeRankGroup(t, d, cfg, 1, at).run(3)
	checkNoRepeats(t, slices.Concat(before, after))
}

func TestConsumedCountsDocumentsDroppedAsTooLong(t *testing.T) {
	c := newCorpus(t, 1, 60, 60)
	d := c.stream(engine.Streaming{Window: 1, Lanes: 1}, keepAll).Pack(engine.Packing{Length: 30, TooLong: "drop"})
	cfg := engine.Config{GlobalBatch: 2, Order: "sequential"}
	_, at := newRankGroup(t, d, cfg, 2).run(11)
	steps, at := resumeRankGroup(t, d, cfg, 1, at).run(20)
	last := slices.Max(flatten(steps)) / 100
	want := len(slices.DeleteFunc(slices.Clone(c.ids[:last]), func(id int) bool { return len(documentTokens(id)) <= 30 }))
	if consumed, err := engine.Consumed(at); err != nil || want == 0 || consumed[0].TooLong != want {
		t.Errorf("Consumed up to document %d = %+v, %v; want TooLong %d (which must be positive) and no error",
			last, consumed, err, want)
	}
}
