package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// documentKey identifies a document by the pass over the stream, the ID of its input row, and its index among the
// documents generated from that row.
type documentKey struct{ pass, id, copy int }

// encodeToken returns a token that encodes the document d, the token's position in it, and the tokenizer version.
func (d documentKey) encodeToken(position, version int) int64 {
	return int64(1 + position + 100*(version+10*(d.copy+10*(d.id+100_000*d.pass))))
}

func decodeToken(token int) (d documentKey, position int) {
	token--
	return documentKey{pass: token / 1e9, id: token / 1e4 % 1e5, copy: token / 1000 % 10}, token % 100
}

// scenarioSource is a stream in a resumeScenario. Its filter, tokenizer and other options change between resumes.
type scenarioSource struct {
	*corpus
	engine.Streaming
	callsSetInputs   bool
	copies           int // maximum number of documents generated from one input row
	blocked, version int
	weight           float64

	everBlocked []int
	isExact     bool // whether the tokenizer is unchanged, so that no tokens may be lost
}

// resumeScenario simulates a training run that is repeatedly resumed with random configuration changes. It records
// every delivered token, to detect repeats and losses.
type resumeScenario struct {
	t       *testing.T
	random  *rand.Rand
	sources []*scenarioSource
	counted bool // whether books is in the mixture
	books   engine.Dataset
	packing engine.Packing
	cfg     engine.Config
	at      sampler.Cursor
	seen    map[documentKey][]int // the delivered token positions of each document
}

func (h *resumeScenario) tokenCount(id int) int {
	if h.packing.Length == 0 {
		return 1
	}
	return len(documentTokens(id))
}

func (h *resumeScenario) dataset() engine.Dataset {
	var all []engine.Source
	for i, source := range h.sources {
		s, now := source.Streaming, *source
		isPacked := h.packing.Length > 0
		s.Transform = func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
			var documents [][]int64
			var inputs []int
			for k := range rows.Len() {
				id, _ := strconv.Atoi(rows.Text("text", k))
				for copy := 0; copy <= id%now.copies && id%now.blocked != 0; copy++ {
					var tokens []int64
					for position := range documentTokens(id) {
						tokens = append(tokens, documentKey{rows.Epoch, id, copy}.encodeToken(position, now.version))
					}
					documents, inputs = append(documents, tokens), append(inputs, k)
				}
			}
			if now.callsSetInputs {
				rows.SetInputs(inputs)
			}
			if isPacked {
				return []batch.Column{batch.Ragged("input_ids", documents)}, nil
			}
			var ids []int64
			for _, tokens := range documents {
				ids = append(ids, tokens[0])
			}
			return []batch.Column{batch.Values("id", ids)}, nil
		}
		d := engine.Stream(source.dir, s)
		if isPacked {
			d = d.Pack(h.packing)
		}
		all = append(all, engine.Source{Name: fmt.Sprint(i), Data: d, Weight: source.weight})
	}
	if h.counted {
		all = append(all, engine.Source{Name: "books", Data: h.books, Weight: 1})
	}
	return engine.MixNamed(all, 0)
}

func newResumeScenario(t *testing.T, seed uint64) *resumeScenario {
	random := rand.New(rand.NewPCG(seed, 7))
	h := &resumeScenario{t: t, random: random, seen: map[documentKey][]int{}}
	h.packing = engine.Packing{Length: randomChoice(random, 0, 24, 64, 64), Strategy: randomChoice(random, "best_fit", "concat")}
	h.cfg = engine.Config{Seed: seed, GlobalBatch: randomChoice(random, 4, 6, 12), Prefetch: 1}
	scale := 1
	if random.IntN(4) == 0 {
		h.cfg.GlobalBatch = 128 // large enough that each slot contains several rows
		scale = 4
	}
	for i := range 1 + random.IntN(2) {
		var counts []int
		for range randomChoice(random, 1, 3, 8, 8) {
			counts = append(counts, scale*randomChoice(random, 15, 40, 40, 90))
		}
		s := &scenarioSource{corpus: newCorpus(t, 1+10_000*i, counts...), callsSetInputs: random.IntN(3) > 0, isExact: true}
		s.Streaming = engine.Streaming{Lanes: randomChoice(random, 0, 1, 2, 4), Window: scale * randomChoice(random, 0, 4, 25)}
		s.copies, s.blocked, s.weight = randomChoice(random, 1, 1, 3), randomChoice(random, 1<<30, 3), 1+3*random.Float64()
		s.everBlocked = []int{s.blocked}
		h.sources = append(h.sources, s)
	}
	if h.packing.Length == 0 && random.IntN(2) == 0 {
		h.counted = true
		books := &corpus{dir: t.TempDir()}
		var lines []byte
		for i := range 40_000 {
			lines = fmt.Appendf(lines, "{\"id\": %d}\n", documentKey{id: 50_000 + i}.encodeToken(0, 0))
		}
		books.writeFile(t, 0, lines)
		h.books = engine.Files(books.dir, h.cfg.Options)
	}
	return h
}

func (h *resumeScenario) applyRandomChange() {
	random := h.random
	s := randomChoice(random, h.sources...)
	kind := randomChoice(random, "filter", "tokenizer", "length", "lanes", "lanes", "weight", "batch")
	switch kind {
	case "filter":
		s.blocked = randomChoice(random, 1<<30, 3, 7, 50)
		s.everBlocked = append(s.everBlocked, s.blocked)
	case "tokenizer":
		s.version++
		s.isExact = false
	case "length":
		if h.packing.Length > 0 {
			h.packing.Length = randomChoice(random, 16, 40, 128)
		}
	case "lanes":
		s.Lanes = randomChoice(random, 1, 2, 3, 6, 8)
	case "weight":
		s.weight = 1 + 3*random.Float64()
	case "batch":
		h.cfg.GlobalBatch = randomChoice(random, 4, 5, 8, 24)
	}
	h.t.Logf("change of the %s: %+v %+v, global batch %d", kind, *s, h.packing, h.cfg.GlobalBatch)
}

func (h *resumeScenario) resume(ranks int, allowChanges bool) *rankGroup {
	cfg := h.cfg
	cfg.AllowChanges = allowChanges
	w := newRankGroup(h.t, h.dataset(), cfg, ranks)
	if err := w.resume(h.at); err != nil {
		h.t.Fatalf("resuming failed: %v", err)
	}
	return w
}

// runAndResume reads a random number of steps, with a checkpoint and a random world size change partway through. It
// checks that the rows match those of an uninterrupted run on one rank.
func (h *resumeScenario) runAndResume() {
	first, second := randomChoice(h.random, 0, 1, 1, 4, 9), randomChoice(h.random, 1, 1, 6)
	if h.cfg.GlobalBatch > 100 {
		first, second = min(1, first), 1
	}
	alone := h.resume(1, true)
	want, _ := alone.run(first + second)
	alone.close()
	var got [][][]int
	for i, n := range []int{first, second} {
		w := h.resume(1+h.random.IntN(4), i == 0 || first == 0)
		if n > 0 {
			var steps [][][]int
			steps, h.at = w.run(n)
			got = append(got, steps...)
		} else { // save a checkpoint before reading any rows
			var cursors []sampler.Cursor
			for _, p := range w.ranks {
				cursors = append(cursors, p.Cursor(batch.Step{Epoch: w.epoch, Index: w.skip - 1}))
			}
			h.at, _ = engine.JoinCursors(cursors...)
		}
		if w.hasWarning("may be repeated") {
			h.t.Fatalf("resuming from the cursors of all ranks warned %q, want no warning about repeats", w.warnings)
		}
		w.close()
	}
	if !reflect.DeepEqual(got, want) {
		h.t.Fatalf("rows with a resume after %d steps = %v, want %v as without a resume", first, got, want)
	}
	h.recordTokens(got)
}

func (h *resumeScenario) recordTokens(steps [][][]int) {
	for _, token := range flatten(steps) {
		d, position := decodeToken(token)
		if slices.Contains(h.seen[d], position) {
			h.t.Fatalf("token %d of document %+v was delivered twice, want once", position, d)
		}
		h.seen[d] = append(h.seen[d], position)
	}
}

// finishPasses reads until every source has completed the passes over its files that it has started. It returns the
// result of pipeline.Consumed.
func (h *resumeScenario) finishPasses() []engine.Consumption {
	begun := make([]int, len(h.sources))
	for d := range h.seen {
		if i := d.id / 10_000; i < len(begun) {
			begun[i] = max(begun[i], d.pass+1)
		}
	}
	w := h.resume(1, false)
	for range 2000 {
		steps, at := w.run(1 + 60/h.cfg.GlobalBatch)
		h.recordTokens(steps)
		all, err := engine.Consumed(at)
		if err != nil {
			h.t.Fatalf("Consumed failed: %v", err)
		}
		isOver := true
		for i, passes := range begun {
			isOver = isOver && all[i].Passes >= passes
		}
		if isOver {
			return all
		}
	}
	h.t.Fatal("reading reached its step limit, want the stream to finish its passes first")
	return nil
}

// checkLostDocuments checks that the completed passes over s delivered every unfiltered document, except where a
// tokenizer change permits a loss. It also checks that consumed.LeftOut accounts for the lost documents.
func (h *resumeScenario) checkLostDocuments(s *scenarioSource, consumed engine.Consumption) {
	lost, lostOfAny := 0, 0 // lostOfAny includes documents that were filtered out at any time
	for pass := range consumed.Passes {
		for _, id := range s.ids {
			came, incomplete := 0, 0
			for copy := range 1 + id%s.copies {
				positions := len(h.seen[documentKey{pass, id, copy}])
				came += positions
				if positions < h.tokenCount(id) {
					incomplete++
				}
			}
			lostOfAny += incomplete
			if slices.ContainsFunc(s.everBlocked, func(n int) bool { return id%n == 0 }) {
				continue
			}
			if incomplete > 0 && (s.isExact || s.callsSetInputs && came == 0) {
				h.t.Errorf("row %d is incomplete in pass %d: got %d tokens, want all of its tokens", id, pass, came)
			}
			lost += incomplete
		}
	}
	if consumed.LeftOut < lost || consumed.LeftOut > lostOfAny && s.Lanes == 0 {
		h.t.Errorf("Consumed reports LeftOut = %d, want %d to %d", consumed.LeftOut, lost, lostOfAny)
	}
}

// A stream that is resumed with random configuration changes never repeats a token within a pass, and Consumed counts
// any lost documents. Tokens may be lost only if the tokenizer changes while an input row is partly delivered. If the
// transform doesn't call SetInputs, the loss may extend to all rows of the same transform call.
func TestRandomStreamChangesNeverRepeatTokens(t *testing.T) {
	for seed := range numRandomCases(t, 16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newResumeScenario(t, seed)
			h.runAndResume()
			for range 4 {
				for range 1 + h.random.IntN(2) {
					h.applyRandomChange()
				}
				h.runAndResume()
			}
			for i, consumed := range h.finishPasses()[:len(h.sources)] {
				h.checkLostDocuments(h.sources[i], consumed)
			}
		})
	}
}
