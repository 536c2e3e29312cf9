package engine_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
)

// If a column is missing or has a different type in a stream's second file, reading fails only if the transform uses
// that column.
func TestStreamIgnoresSchemaMismatchInUnusedColumn(t *testing.T) {
	for _, later := range []string{`{"x": 2}`, `{"x": 2, "y": "a"}`} {
		dir := t.TempDir()
		for name, text := range map[string]string{"a.jsonl": `{"x": 1, "y": 1}`, "b.jsonl": later} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, column := range []string{"x", "y"} {
			choose := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
				return []batch.Column{rows.Column(column)}, nil
			}
			data := engine.Stream(dir, engine.Streaming{Transform: choose, Length: 2, Window: 1})
			p := openDataset(t, data, engine.Config{GlobalBatch: 2, Order: "sequential"})
			var got []int64
			var failure error
			for b, err := range p.Epoch(t.Context(), 0, 0) {
				if failure = err; err == nil {
					got = batch.Append(got, b.Column(column))
				}
			}
			if column == "x" && !slices.Equal(got, []int64{1, 2}) {
				t.Errorf("%s: reading column x gave %v and error %v, want [1 2]", later, got, failure)
			}
			if column == "y" && (failure == nil || !strings.Contains(failure.Error(), "b.jsonl") || !strings.Contains(failure.Error(), "Options.Types") && !strings.Contains(failure.Error(), "Options.Columns")) {
				t.Errorf("%s: reading column y gave %v and error %v, want an error that names b.jsonl and either Options.Types or Options.Columns",
					later, got, failure)
			}
		}
	}
}
