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
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// writeOriginFiles writes two text files in which each line states its location as "path:row", and returns their
// directory. Row 2 of each file is invalid UTF-8.
func writeOriginFiles(t *testing.T) string {
	dir := t.TempDir()
	for _, name := range []string{"a.txt", "b.txt"} {
		var lines []string
		for row := range 20 {
			lines = append(lines, fmt.Sprint(slashpath.Join(dir, name), ":", row))
		}
		lines[2] = "\xff"
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func formatOrigin(o batch.Origin) string { return fmt.Sprint(o.File, ":", o.Row) }

// forEachOrigin reads one epoch of d, and calls check with each row's text and origin.
func forEachOrigin(t *testing.T, d engine.Dataset, cfg engine.Config, check func(text string, o batch.Origin)) {
	t.Helper()
	cfg.BatchSize, cfg.Origins, cfg.SkipBad, cfg.Cache = 4, true, 2, t.TempDir()
	p, err := d.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		if len(b.Origins) != len(b.Samples) {
			t.Fatalf("%d samples have %d origins", len(b.Samples), len(b.Origins))
		}
		for k, origins := range b.Origins {
			check(string(b.Column("text").Row(k).Data), origins[0])
		}
	}
}

func TestOriginsStayCorrectWhenTransformDropsRows(t *testing.T) {
	lastRow := func(_ context.Context, in *batch.Batch) (*batch.Batch, error) {
		last := len(in.Samples) - 1
		return batch.From(batch.Step{Samples: in.Samples[last:]}, batch.Ragged("text", [][]byte{in.Column("text").Row(last).Data}))
	}
	dirs := map[string]string{"x": writeOriginFiles(t), "y": writeOriginFiles(t)}
	mixed := engine.MixNamed([]engine.Source{
		{Name: "x", Data: engine.Files(dirs["x"], storage.Options{}), Weight: 1},
		{Name: "y", Data: engine.Stream(dirs["y"], engine.Streaming{}), Weight: 1},
	}, 200)
	forEachOrigin(t, mixed, engine.Config{Transform: lastRow}, func(text string, o batch.Origin) {
		if text != formatOrigin(o) || filepath.Dir(o.File) != dirs[o.SourceName] || o.SourceName != []string{"x", "y"}[o.Source] {
			t.Errorf("the row %s has the origin %+v", text, o)
		}
	})
}

// reversingStream returns a stream whose transform reverses the order of the rows. The transform passes the input row
// indices through editInputs before it calls SetInputs.
func reversingStream(t *testing.T, editInputs func([]int) []int) engine.Dataset {
	reverse := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		var texts [][]byte
		var from []int
		for i := rows.Len() - 1; i >= 0; i-- {
			texts = append(texts, []byte(rows.Text("text", i)))
			from = append(from, i)
		}
		rows.SetInputs(editInputs(from))
		return []batch.Column{batch.Ragged("text", texts)}, nil
	}
	return engine.Stream(writeOriginFiles(t), engine.Streaming{Transform: reverse, Length: 80})
}

func TestSetInputsRecordsExactRowOrigins(t *testing.T) {
	forEachOrigin(t, reversingStream(t, slices.Clone), engine.Config{}, func(text string, o batch.Origin) {
		if text != formatOrigin(o) || o.Candidates != nil {
			t.Errorf("the row %s has the origin %+v", text, o)
		}
	})
}

func TestOriginsListCandidateRowsWithoutSetInputs(t *testing.T) {
	forEachOrigin(t, reversingStream(t, func([]int) []int { return nil }), engine.Config{}, func(text string, o batch.Origin) {
		if o.Row != -1 || !slices.ContainsFunc(o.Candidates, func(c batch.Origin) bool { return formatOrigin(c) == text }) {
			t.Errorf("the row %s has the origin %+v", text, o)
		}
	})
}

func TestSetInputsRejectsInvalidIndices(t *testing.T) {
	for want, inputs := range map[string]func([]int) []int{
		"one index per output row":  func(from []int) []int { return append(from, 0) },
		"SetInputs is out of range": func(from []int) []int { return append(from[1:], len(from)) },
	} {
		_, err := reversingStream(t, inputs).Open(t.Context(), engine.Config{BatchSize: 1, Options: storage.Options{SkipBad: 2}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}
