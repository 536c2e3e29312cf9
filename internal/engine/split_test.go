package engine_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// writeIDFile writes a JSON Lines file with the IDs from first to end-1.
func writeIDFile(t *testing.T, file string, first, end int) {
	var text strings.Builder
	for id := first; id < end; id++ {
		fmt.Fprintf(&text, "{\"id\": %d}\n", id)
	}
	if err := os.WriteFile(file, []byte(text.String()), 0o666); err != nil {
		t.Fatal(err)
	}
}

// readIDs reads one epoch of d sequentially, and returns the row IDs and the warnings.
func readIDs(t *testing.T, d engine.Dataset) (ids []int, warnings []string) {
	cfg := engine.Config{Order: "sequential", BatchSize: 64}
	cfg.Warn = func(message string) { warnings = append(warnings, message) }
	for b, err := range openDataset(t, d, cfg).Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		ids = batch.Append(ids, b.Column("id"))
	}
	return ids, warnings
}

func TestSplitIgnoresFilesAddedLater(t *testing.T) {
	dir := t.TempDir()
	writeIDFile(t, filepath.Join(dir, "a.jsonl"), 100, 150)
	writeIDFile(t, filepath.Join(dir, "c.jsonl"), 150, 200)
	all := engine.Files(dir, storage.Options{})
	train, test := engine.Concat(all).Split(0.8, 0, nil)
	trained, warnings := readIDs(t, train)
	if len(trained) != 80 || warnings != nil {
		t.Fatalf("got %d training rows and warnings %q, want 80 and none", len(trained), warnings)
	}
	selected := all.Select([]int{50})
	weights := make([]float64, 100)
	weights[50] = 1
	weighted := all.Weighted(weights, 1)

	writeIDFile(t, filepath.Join(dir, "b.jsonl"), 200, 210)
	if ids, warnings := readIDs(t, all); len(ids) != 110 || warnings != nil {
		t.Errorf("the unsplit dataset has %d rows and warnings %q, want 110 and none", len(ids), warnings)
	}
	tested, warnings := readIDs(t, test)
	both := slices.Sorted(slices.Values(append(trained, tested...)))
	if len(both) != 100 || len(slices.Compact(both)) != 100 || both[99] != 199 {
		t.Errorf("the test rows %v aren't the rest of the first 100", tested)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "b.jsonl") {
		t.Errorf("warnings = %q, want one about b.jsonl", warnings)
	}
	for want, d := range map[int][]engine.Dataset{150: {selected, weighted}, 200: {all.Select([]int{50})}} {
		for _, d := range d {
			if ids, _ := readIDs(t, d); !slices.Equal(ids, []int{want}) {
				t.Errorf("row 50 is %v, want %d", ids, want)
			}
		}
	}
}

func TestSplitRejectsModifiedOrDeletedFiles(t *testing.T) {
	for want, change := range map[string]func(file string) error{
		"is missing files": os.Remove,
		"b.jsonl has changed": func(file string) error {
			writeIDFile(t, file, 250, 300) // the file size stays the same
			return os.Chtimes(file, time.Time{}, time.Unix(1e9, 0))
		},
	} {
		dir := t.TempDir()
		writeIDFile(t, filepath.Join(dir, "a.jsonl"), 100, 150)
		writeIDFile(t, filepath.Join(dir, "b.jsonl"), 150, 200)
		train, test := engine.Files(dir, storage.Options{}).Split(0.8, 0, nil)
		readIDs(t, train)
		if err := change(filepath.Join(dir, "b.jsonl")); err != nil {
			t.Fatal(err)
		}
		if _, err := test.Open(t.Context(), engine.Config{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}
