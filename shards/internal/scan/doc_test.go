package scan_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/shards/internal/scan/streamtest"
)

// TestWindowSpansMatchPackageDoc checks the example in the package documentation, in which three files are split into
// windows of four rows.
func TestSpansOfWindows(t *testing.T) {
	const row = `{"id": #}`
	s, _ := open(t, write(t, "a.jsonl", lines(0, 6, row), "b.jsonl", lines(6, 9, row), "c.jsonl", lines(9, 11, row)), shards.Options{})
	want := [][]shards.Span{
		{{File: 0, Row: 0, Rows: 4}},
		{{File: 0, Row: 4, Rows: 2}, {File: 1, Row: 0, Rows: 2}},
		{{File: 1, Row: 2, Rows: 1}, {File: 2, Row: 0, Rows: 2}},
	}
	var got [][]shards.Span
	for _, w := range streamtest.Resume(t, s, shards.WindowLimit{Rows: 4}) {
		got = append(got, w.Spans)
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("the windows have the spans %v, want %v", got, want)
	}
}
