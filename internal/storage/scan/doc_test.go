package scan_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest/streamtest"
)

// TestWindowSpansMatchPackageDoc checks the example in the package documentation, in which three files are split into
// windows of four rows.
func TestWindowSpansMatchPackageDoc(t *testing.T) {
	const row = `{"id": #}`
	s, _ := mustOpenStream(t, writeFiles(t, "a.jsonl", numberedLines(0, 6, row), "b.jsonl", numberedLines(6, 9, row), "c.jsonl", numberedLines(9, 11, row)), storage.Options{})
	want := [][]storage.Span{
		{{File: 0, Row: 0, Rows: 4}},
		{{File: 0, Row: 4, Rows: 2}, {File: 1, Row: 0, Rows: 2}},
		{{File: 1, Row: 2, Rows: 1}, {File: 2, Row: 0, Rows: 2}},
	}
	var got [][]storage.Span
	for _, w := range streamtest.Resume(t, s, storage.WindowLimit{Rows: 4}) {
		got = append(got, w.Spans)
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("the windows have the spans %v, want %v", got, want)
	}
}
