package engine_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

func writeRowsAsJSON(t *testing.T, rows ...string) string {
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	if err := os.WriteFile(path, []byte(strings.Join(rows, "\n")+"\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	return path
}

func filesOrStream(path string, isStream bool) engine.Dataset {
	if isStream {
		return engine.Stream(path, engine.Streaming{})
	}
	return engine.Files(path, storage.Options{})
}

// firstLists returns the sorted rows of a column in the first batch.
func firstLists(t *testing.T, p *engine.Pipeline, column string) string {
	t.Helper()
	for b, err := range p.Epochs(t.Context(), 0, 0, 1) {
		if err != nil {
			t.Fatal(err)
		}
		var rows []string
		for row := range b.Column(column).Rows {
			rows = append(rows, fmt.Sprint(batch.Append[float64](nil, b.Column(column).Row(row))))
		}
		return strings.Join(slices.Sorted(slices.Values(rows)), " ")
	}
	return ""
}

var rowsWithClasses = []string{
	`{"input_ids": [1, 2, 3, 4], "labels": [0, 0, 0, 1, 1]}`,
	`{"input_ids": [5], "labels": [1, 0, 0, 0, 1]}`,
}

func TestMaxLengthSparesFixedLists(t *testing.T) {
	padded := []string{
		`{"input_ids": [1, 2, 3, 0], "weights": [0.5, 1, 1, 0], "labels": [6, 7, 8], "vector": [0.5, 1, 2, 3, 4], "tags": [1]}`,
		`{"input_ids": [5, 0, 0, 0], "weights": [0.5, 0, 0, 0], "labels": [9, 8, 7], "vector": [0.5, 5, 6, 7, 8], "tags": [1, 2, 3]}`,
	}
	sparse := []string{`{"input_ids": [1, 2, 3], "labels": [6, 7, 8]}`, `{"input_ids": [5], "labels": []}`}
	for _, c := range []struct {
		rows         []string
		pad          map[string]float64
		column, want string
	}{
		{rowsWithClasses, nil, "labels", "[0 0 0 1 1] [1 0 0 0 1]"},
		{rowsWithClasses, nil, "input_ids", "[1 2] [5]"},
		{rowsWithClasses, map[string]float64{"labels": 0}, "labels", "[0 0] [1 0]"},
		{padded, nil, "input_ids", "[1 2] [5 0]"},
		{padded, nil, "weights", "[0.5 0] [0.5 1]"},
		{padded, nil, "labels", "[6 7] [9 8]"},
		{padded, nil, "vector", "[0.5 1 2 3 4] [0.5 5 6 7 8]"},
		{sparse, nil, "labels", "[6 7] []"},
	} {
		for _, isStream := range []bool{false, true} {
			cfg := engine.Config{GlobalBatch: 2, Options: storage.Options{MaxLength: 2, Pad: c.pad}}
			p := openDataset(t, filesOrStream(writeRowsAsJSON(t, c.rows...), isStream), cfg)
			if got := firstLists(t, p, c.column); got != c.want {
				t.Errorf("stream %t, Pad %v: column %s of %s is %s, want %s", isStream, c.pad, c.column, c.rows, got, c.want)
			}
		}
	}
}

func TestFixedListsAreSparedAfterTransform(t *testing.T) {
	path := writeRowsAsJSON(t, `{"ids": [1, 2, 3], "classes": [0, 0, 0, 1]}`, `{"ids": [4], "classes": [1, 0, 0, 1]}`)
	cfg := engine.Config{GlobalBatch: 2, Options: storage.Options{MaxLength: 2, Pad: map[string]float64{"input_ids": 0}}}
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		tokens := b.Column("ids")
		tokens.Name = "input_ids"
		return batch.From(b.Step, tokens, b.Column("classes"))
	}
	for column, want := range map[string]string{"input_ids": "[1 2] [4 0]", "classes": "[0 0 0 1] [1 0 0 1]"} {
		if got := firstLists(t, openDataset(t, filesDataset(path), cfg), column); got != want {
			t.Errorf("column %s is %s, want %s", column, got, want)
		}
	}
}

func TestBucketPaddingFitsTheColumn(t *testing.T) {
	translations := []string{`{"input_ids": [1, 2, 3], "labels": [7]}`, `{"input_ids": [4], "labels": [7, 8]}`}
	tagged := []string{`{"input_ids": [1, 2], "label": [3, 3]}`, `{"input_ids": [4], "label": [5]}`}
	equallyLong := []string{`{"ids": [1, 2, 3], "tags": [1]}`, `{"ids": [4, 5, 6], "tags": [1, 2]}`}
	for _, c := range []struct {
		rows             []string
		opts             storage.Options
		by, column, want string
	}{
		{translations, storage.Options{}, "labels", "attention_mask", "[1 0 0] [1 1 1]"},
		{tagged, storage.Options{}, "", "label", "[3 3] [5 -100]"},
		{tagged, storage.Options{Pad: map[string]float64{"label": 0}}, "", "label", "[3 3] [5 0]"},
		{rowsWithClasses, storage.Options{MaxLength: 2}, "", "labels", "[0 0 0 1 1] [1 0 0 0 1]"},
		{rowsWithClasses, storage.Options{PadMultiple: 3}, "", "labels", "[0 0 0 1 1] [1 0 0 0 1]"},
		{rowsWithClasses, storage.Options{PadMultiple: 3}, "", "input_ids", "[1 2 3 4 0 0] [5 0 0 0 0 0]"},
		{equallyLong, storage.Options{MaxLength: 2}, "ids", "ids", "[1 2] [4 5]"},
	} {
		p := openDataset(t, filesOrStream(writeRowsAsJSON(t, c.rows...), false).Bucket(64, c.by), engine.Config{GlobalBatch: 1, Options: c.opts})
		if got := firstLists(t, p, c.column); got != c.want {
			t.Errorf("column %s of %s is %s, want %s", c.column, c.rows, got, c.want)
		}
	}
}

// Packing truncates its tokens even if they have one length, and does not mistake a vector for a column with one value per
// token. Its released states stay valid, because it omits vectors.
func TestPackingWithFixedLists(t *testing.T) {
	for column, rows := range map[string][]string{
		"ids": {`{"ids": [1, 1, 1, 1], "tags": [1]}`, `{"ids": [1, 1, 1, 1], "tags": [1, 2]}`},
		"input_ids": {
			`{"input_ids": [1, 1, 1], "classes": [3, 4, 5, 6, 7]}`,
			`{"input_ids": [1, 1, 1, 1], "classes": [7, 6, 5, 4, 3]}`,
		},
	} {
		for _, isStream := range []bool{false, true} {
			packed := filesOrStream(writeRowsAsJSON(t, rows...), isStream).Pack(engine.Packing{Length: 6, Column: column})
			cfg := engine.Config{GlobalBatch: 1, Options: storage.Options{MaxLength: 3}}
			p := openDataset(t, packed, cfg)
			if got := firstLists(t, p, "position_ids"); got != "[0 1 2 0 1 2]" {
				t.Errorf("stream %t, column %s: the positions are %s, want [0 1 2 0 1 2]", isStream, column, got)
			}
			if slices.ContainsFunc(p.Columns(), func(c storage.Column) bool { return c.Name == "classes" }) {
				t.Errorf("stream %t: the vectors of classes are packed", isStream)
			}
			if _, _, err := openDataset(t, packed, cfg).Resume(withoutFingerprint(p.Cursor(batch.Step{}))); err != nil {
				t.Errorf("stream %t, column %s: %v", isStream, column, err)
			}
		}
	}
}

// A released state of a stream whose fixed lists were truncated needs AllowChanges, and then repeats no row.
func TestResumeStreamWhoseFixedListsWereTruncated(t *testing.T) {
	var rows []string
	for id := range 100 {
		rows = append(rows, fmt.Sprintf(`{"id": %d, "input_ids": [1%s], "classes": [0, 0, 0, 1]}`, id, strings.Repeat(", 2", id%3)))
	}
	stream := filesOrStream(writeRowsAsJSON(t, rows...), true)
	cfg := engine.Config{GlobalBatch: 4, Options: storage.Options{MaxLength: 2, Warn: func(string) {}}}
	truncating := cfg
	truncating.Pad = map[string]float64{"classes": 0}
	before, released := readIDsFrom(t, openDataset(t, stream, truncating), sampler.Cursor{}, 5)
	released = withoutFingerprint(released)
	if _, _, err := openDataset(t, stream, cfg).Resume(released); err == nil || !strings.Contains(err.Error(), `"classes" have a fixed length`) {
		t.Errorf("Resume = %v, want an error about the column", err)
	}
	cfg.AllowChanges = true
	after, _ := readIDsFrom(t, openDataset(t, stream, cfg), released, 20)
	if distinct := slices.Compact(slices.Sorted(slices.Values(slices.Concat(before, after)))); len(distinct) != 100 {
		t.Errorf("the run has read %d distinct rows, want 100", len(distinct))
	}
}
