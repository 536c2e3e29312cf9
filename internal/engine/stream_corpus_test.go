package engine_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/sampler"
)

// corpus is a directory of gzipped JSON Lines files. Each row contains an ID, and a "text" field with the same ID as
// a string.
type corpus struct {
	dir             string
	ids             []int
	rowsTransformed atomic.Int64 // number of rows passed to its transforms
}

// newCorpus writes one file for each row count in counts. The row IDs are consecutive and start at first.
func newCorpus(t testing.TB, first int, counts ...int) *corpus {
	c := &corpus{dir: t.TempDir()}
	for i, n := range counts {
		var lines []byte
		for range n {
			id := first + len(c.ids)
			c.ids = append(c.ids, id)
			lines = fmt.Appendf(lines, "{\"id\": %7d, \"text\": \"%07d\"}\n", id, id)
		}
		c.writeFile(t, i, lines)
	}
	return c
}

func (c *corpus) filePath(i int) string {
	return slashpath.Join(c.dir, fmt.Sprintf("part-%03d.jsonl.gz", i))
}

// writeFile writes lines to the corpus's i-th file. It uses gzip without compression, so that the file size is
// proportional to the number of rows.
func (c *corpus) writeFile(t testing.TB, i int, lines []byte) {
	var file bytes.Buffer
	z, _ := gzip.NewWriterLevel(&file, gzip.NoCompression)
	z.Write(lines)
	z.Close()
	if err := os.WriteFile(c.filePath(i), file.Bytes(), 0o666); err != nil {
		t.Fatal(err)
	}
}

// documentTokens returns the tokens of the document with the given ID: id*100+1, id*100+2, and so on, up to 41
// tokens.
func documentTokens(id int) (tokens []int32) {
	for i := range 1 + id*id*7%41 {
		tokens = append(tokens, int32(id*100+1+i))
	}
	return tokens
}

// stream returns the corpus as a Stream whose transform tokenizes each row and emits it copies(id) times. Zero copies
// filter the row out.
func (c *corpus) stream(s engine.Streaming, copies func(id int) int) engine.Dataset {
	s.Name = "tokenize"
	s.Transform = func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		c.rowsTransformed.Add(int64(rows.Len()))
		var ids []int64
		var documents [][]int32
		for i := range rows.Len() {
			id, err := strconv.Atoi(rows.Text("text", i))
			if err != nil {
				return nil, &batch.SampleError{Sample: rows.Samples[i], Err: err}
			}
			for range copies(id) {
				ids = append(ids, int64(id))
				documents = append(documents, documentTokens(id))
			}
		}
		return []batch.Column{batch.Values("id", ids), batch.Ragged("input_ids", documents)}, nil
	}
	return engine.Stream(c.dir, s)
}

// keepAll is a filter for corpus.stream that emits every document exactly once.
func keepAll(int) int { return 1 }

// rankGroup simulates a distributed run. It contains one pipeline per rank, their current position, and their
// warnings.
type rankGroup struct {
	t     *testing.T
	ranks []*engine.Pipeline
	epoch int
	skip  int

	mu       sync.Mutex
	warnings []string
}

func newRankGroup(t *testing.T, d engine.Dataset, cfg engine.Config, worldSize int) *rankGroup {
	t.Helper()
	w := &rankGroup{t: t}
	cfg.Warn = w.recordWarning
	for cfg.Rank, cfg.World = 0, worldSize; cfg.Rank < worldSize; cfg.Rank++ {
		w.ranks = append(w.ranks, openDataset(t, d, cfg))
	}
	return w
}

func (w *rankGroup) recordWarning(warning string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.warnings = append(w.warnings, warning)
}

func (w *rankGroup) hasWarning(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.warnings, func(message string) bool { return strings.Contains(message, text) })
}

func (w *rankGroup) resume(c sampler.Cursor) (err error) {
	text, _ := json.Marshal(c)
	var stored sampler.Cursor
	if err := json.Unmarshal(text, &stored); err != nil {
		return err
	}
	for _, p := range w.ranks {
		if w.epoch, w.skip, err = p.Resume(stored); err != nil {
			return err
		}
	}
	return nil
}

// runAndClose is like run, but then closes the pipelines, so that their files can be deleted or replaced on Windows.
func (w *rankGroup) runAndClose(n int) (steps [][][]int, at sampler.Cursor) {
	w.t.Helper()
	steps, at = w.run(n)
	for _, p := range w.ranks {
		if err := p.Close(); err != nil {
			w.t.Fatal(err)
		}
	}
	return steps, at
}

// rowValues returns the tokens of each row if b is packed, and each row's ID otherwise. It omits padding.
func rowValues(b *batch.Batch) (rows [][]int) {
	column := "id"
	if slices.ContainsFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == "position_ids" }) {
		column = "input_ids"
	}
	for k := range b.Rows() {
		var row []int
		for _, n := range batch.Append[int64](nil, b.Column(column).Row(k)) {
			if n != 0 {
				row = append(row, int(n))
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// tryRun reads the next n steps on every rank. It returns the rows of each step and the final cursor of each rank, or
// the first error.
func (w *rankGroup) tryRun(n int) (steps [][][]int, cursors []sampler.Cursor, err error) {
	steps = make([][][]int, n)
	var last batch.Step
	for _, p := range w.ranks {
		i := 0
		for b, err := range p.Epochs(w.t.Context(), w.epoch, w.skip, 1<<20) {
			if err != nil {
				return nil, nil, err
			}
			steps[i] = append(steps[i], rowValues(b)...)
			if i++; i == n {
				last = b.Step
				break
			}
		}
		cursors = append(cursors, p.Cursor(last))
	}
	w.epoch, w.skip = last.Epoch, last.Index+1
	return steps, cursors, nil
}

// run reads the next n steps on every rank, and returns their rows and the combined cursor of all ranks. It fails the
// test on error.
func (w *rankGroup) run(n int) ([][][]int, sampler.Cursor) {
	w.t.Helper()
	steps, cursors, err := w.tryRun(n)
	if err != nil {
		w.t.Fatalf("reading steps failed: %v", err)
	}
	joined, err := engine.JoinCursors(cursors...)
	if err != nil {
		w.t.Fatalf("JoinCursors failed: %v", err)
	}
	return steps, joined
}

func (w *rankGroup) close() {
	for _, p := range w.ranks {
		p.Close()
	}
}

// flatten concatenates the values of all rows in all steps.
func flatten(steps [][][]int) []int { return slices.Concat(slices.Concat(steps...)...) }

func checkErrorContains(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("the error is %v, want one with %q", err, part)
		}
	}
}
