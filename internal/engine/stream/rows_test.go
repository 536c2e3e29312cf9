package stream

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/bookmark"
	"github.com/shardfeed/shardfeed/internal/engine/document"
	"github.com/shardfeed/shardfeed/internal/engine/groups"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// TestShuffleOrderIsStable compares the row order and bookmarks for a fixed seed with golden values. Existing
// checkpoints depend on these values, so they must never change.
func TestShuffleOrderIsStable(t *testing.T) {
	s := openStream(t, Config{Path: writeFiles(t, 3, 3, 3, 3), Window: 4}, nil, Order{Seed: 7, Lanes: 2})
	for lane, want := range []struct{ rows, bookmarks string }{
		{"b1 b0 a0 b2 a2 a1 c0 c2 c1 d0 d2 d1", "[0.1.1.1.0.a.2.1mnjlhi.1.3.0.c]"},
		{"c0 d1 d2 d0 c1 c2 b0 a0 b2 b1 a2 a1", "[1.1.1.1.0.a.2.1o0zki6.1.3.0.c]"},
	} {
		rows := readNames(t, s, laneSamples(lane, 0, 12))
		mark := *s.Bookmarks(lane, bookmark.Progress{Passed: 12, Taken: 12}, true)[0][0]
		mark.TracksInputs = false
		bookmarks := fmt.Sprint([]bookmark.Bookmark{mark})
		if rows != want.rows || bookmarks != want.bookmarks {
			t.Errorf("lane %d has %q and the bookmarks %q, want %q", lane, rows, bookmarks, want)
		}
	}
}

// TestRandomAccessMatchesSequentialReads checks that each lane returns every row exactly once per cycle through the
// files. It must return the same rows when they are requested in random order, which forces it to evict and recompute
// buffered rows.
func TestRandomAccessMatchesSequentialReads(t *testing.T) {
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		counts := make([]int, 3+random.IntN(4))
		var want []string
		for i := range counts {
			counts[i] = 1 + random.IntN(20)
			for row := 0; row < counts[i]; row += 2 {
				want = append(want, fmt.Sprintf("%c%d", 'a'+i, row))
			}
		}
		slices.Sort(want)
		dropOdd := func(name string) string {
			if name[len(name)-1]%2 == 1 {
				return ""
			}
			return name
		}
		cfg := Config{Path: writeFiles(t, counts...), Window: 1 + random.IntN(8), Transform: renameTransform(dropOdd)}
		order := Order{Seed: seed, Lanes: 1 + random.IntN(3)}
		inOrder, atRandom := openStream(t, cfg, nil, order), openStream(t, cfg, nil, order)
		for lane := range order.Lanes {
			samples := laneSamples(lane, 0, len(want))
			rows := strings.Fields(readNames(t, inOrder, samples))
			if got := slices.Sorted(slices.Values(rows)); !slices.Equal(got, want) {
				t.Fatalf("seed %d: lane %d has %v, want %v", seed, lane, got, want)
			}
			for _, row := range random.Perm(len(rows)) {
				if got := readNames(t, atRandom, samples[row:row+1]); got != rows[row] {
					t.Fatalf("seed %d: reading row %d of lane %d out of order gave %s, want %s", seed, row, lane, got, rows[row])
				}
			}
		}
	}
}

func TestShufflePreservesNulls(t *testing.T) {
	dir := t.TempDir()
	writeLines(t, dir, "a.jsonl", []string{
		`{"name": "a0", "score": 1}`,
		`{"name": "a1", "score": null}`,
		`{"name": "a2", "score": 2}`,
		`{"name": "a3", "score": null}`,
	})
	s := openStream(t, Config{Path: dir, Options: storage.Options{Nulls: true}}, nil, Order{Lanes: 1})
	b, _, err := s.Read(t.Context(), batch.Step{Samples: laneSamples(0, 0, 8)})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for i, name := range rowNames(b) {
		if got, want := b.Null("score", i).Row, name == "a1" || name == "a3"; got != want {
			t.Errorf("the score of %s is null: %v, want %v", name, got, want)
		}
	}
}

// TestPackingAtWindowBoundaries packs six two-token documents, with two documents per window. A packed row may span
// windows only if FullRows is set, and never spans two passes over the files.
func TestPackingAtWindowBoundaries(t *testing.T) {
	for _, c := range []struct {
		name     string
		length   int
		fullRows bool
		want     []string // the document pieces in each packed row
	}{
		{"each window is packed alone", 3, false, []string{"a0 a", "1", "a2 a", "3", "a4 a", "5", "a0 a"}},
		{"full rows take in more windows", 3, true, []string{"a0 a", "1 a2", "a3 a", "4 a5", "a0 a"}},
		{"but none of the next pass", 5, true, []string{"a0 a1 a", "2 a3 a4", "a5", "a0 a1 a"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			packing := &Packing{
				Length:   c.length,
				Strategy: groups.Concat,
				Decode:   func([]batch.Column, DocumentNamer) error { return nil },
				Choose: func([]storage.Column, []batch.Column, DocumentNamer) (_, _ []string, _ error) {
					return []string{"name"}, nil, nil
				},
				FindSpans:       func([]batch.Column, DocumentNamer) ([][]document.Span, error) { return nil, nil },
				OnOmittedColumn: func(string) error { return nil },
			}
			s := openStream(t, Config{Path: writeFiles(t, 6), Window: 2}, packing, Order{Lanes: 1, Sequential: true, FullRows: c.fullRows})
			var got []string
			for sample := range c.want {
				pieces, err := s.NumPieces(t.Context(), sample)
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, readNames(t, s, slices.Repeat([]int{sample}, pieces)))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("the rows are %q, want %q", got, c.want)
			}
		})
	}
}

func TestTransformErrorPersistsUntilRetry(t *testing.T) {
	var failing atomic.Bool
	errTransform := errors.New("the tokenizer is gone")
	transform := func(ctx context.Context, c *TransformBatch) ([]batch.Column, error) {
		if failing.Load() {
			return nil, errTransform
		}
		return renameTransform(keepName)(ctx, c)
	}
	s := openStream(t, Config{Path: writeFiles(t, 2), Transform: transform}, nil, Order{Lanes: 1, Sequential: true})
	for _, fails := range []bool{true, false} {
		failing.Store(fails)
		if err := s.Await(t.Context(), 0); !errors.Is(err, errTransform) {
			t.Fatalf("Await returned error %v, want %v", err, errTransform)
		}
	}
	s.Retry()
	if got := readNames(t, s, laneSamples(0, 0, 2)); got != "a0 a1" {
		t.Errorf("rows after Retry = %s, want a0 a1", got)
	}
}

func TestAwaitFailsIfTransformDropsAllRows(t *testing.T) {
	s := openStream(t, Config{Path: writeFiles(t, 2, 2), Transform: renameTransform(keepName)}, nil, Order{Lanes: 2})
	s.Transform = renameTransform(func(string) string { return "" })
	if err := s.Await(t.Context(), 0); err == nil || !strings.Contains(err.Error(), "dropped every row") {
		t.Errorf("Await returned error %v, want one containing %q", err, "dropped every row")
	}
}
