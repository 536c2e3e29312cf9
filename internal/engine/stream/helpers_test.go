package stream

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine/endless"
)

// writeFiles writes a.jsonl, b.jsonl and so on to a temporary directory, with counts[i] rows in file i. Each row is
// named after its file and index: row 2 of b.jsonl is "b2".
func writeFiles(t *testing.T, counts ...int) (dir string) {
	dir = t.TempDir()
	for i, count := range counts {
		var lines []string
		for row := range count {
			lines = append(lines, fmt.Sprintf(`{"name": "%c%d"}`, 'a'+i, row))
		}
		writeLines(t, dir, fmt.Sprintf("%c.jsonl", 'a'+i), lines)
	}
	return dir
}

func writeLines(t *testing.T, dir, name string, lines []string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// openStream opens a stream and prepares it for reading in the same way as a pipeline. packing may be nil.
func openStream(t *testing.T, cfg Config, packing *Packing, order Order) *Stream {
	t.Helper()
	cfg.Options.Context = t.Context()
	if cfg.Options.Warn == nil {
		cfg.Options.Warn = func(string) {}
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	if packing != nil {
		s.Pack(*packing)
	}
	if err := s.InferColumns(t.Context()); err != nil {
		t.Fatal(err)
	}
	order.Files = s.Files()
	s.ConfigureLanes(order, Buffering{RetainedRows: 4, Workers: semaphore.NewWeighted(2), MaxChunksInFlight: 2})
	return s
}

// renameTransform returns a transform that applies rename to the name of each row. It drops the rows for which rename
// returns "".
func renameTransform(rename func(name string) string) func(context.Context, *TransformBatch) ([]batch.Column, error) {
	return func(_ context.Context, c *TransformBatch) ([]batch.Column, error) {
		var rows [][]byte
		var inputs []int
		for i, name := range rowNames(c.Batch) {
			if name = rename(name); name != "" {
				rows = append(rows, []byte(name))
				inputs = append(inputs, i)
			}
		}
		c.SetInputs(inputs)
		return []batch.Column{batch.Ragged("name", rows)}, nil
	}
}

func keepName(name string) string { return name }

func rowNames(b *batch.Batch) (names []string) {
	for i := range b.Samples {
		names = append(names, string(b.Column("name").Row(i).Data))
	}
	return names
}

// laneSamples returns the sample indices for rows [first, end) of the given lane.
func laneSamples(lane, first, end int) (samples []int) {
	for row := first; row < end; row++ {
		samples = append(samples, lane*endless.LaneRows+row)
	}
	return samples
}

// readNames reads the given samples from s, and returns their row names separated by spaces.
func readNames(t *testing.T, s *Stream, samples []int) string {
	t.Helper()
	b, _, err := s.Read(t.Context(), batch.Step{Samples: samples})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	return strings.Join(rowNames(b), " ")
}
