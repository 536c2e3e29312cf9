package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// writeTexts writes JSON Lines files of different sizes, and returns their directory. Each row contains a text of at
// most maxWords words. The cursors in the fixtures depend on the exact file names and contents.
func writeTexts(t *testing.T, name string, files, rows, maxWords int) string {
	dir := filepath.Join(t.TempDir(), name)
	check(t, os.Mkdir(dir, 0o777))
	for file := range files {
		var lines []byte
		for row := range rows + file%3*rows/4 {
			text := strings.Repeat("word ", 1+(row*row+file)%maxWords)
			lines = fmt.Appendf(lines, "{\"id\": %d, \"text\": %q}\n", 100_000*file+row, text)
		}
		check(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(file, ".jsonl")), lines, 0o666))
	}
	return dir
}

// newFilteringTokenizer returns a transform that drops rows whose ID is a multiple of n. For every other row, it
// emits the ID, a random number from the row's seed, the row's index within the call, and one zero per word.
func newFilteringTokenizer(n int32) func(context.Context, pipeline.Rows) ([]batch.Column, error) {
	return func(_ context.Context, rows pipeline.Rows) ([]batch.Column, error) {
		var documents [][]int32
		for i, id := range batch.Append[int32](nil, rows.Column("id")) {
			if id%n != 0 {
				tokens := []int32{id, rows.Rand(i).Int32(), int32(i)}
				documents = append(documents, append(tokens, make([]int32, len(rows.Text("text", i))/len("word "))...))
			}
		}
		return []batch.Column{batch.Ragged("input_ids", documents)}, nil
	}
}

var tokenize = newFilteringTokenizer(5)

type streamCase struct {
	name   string
	data   pipeline.Dataset
	order  string
	before *pipeline.Dataset // the dataset that the run read before switching to data, or nil
}

func streamCases(t *testing.T) []streamCase {
	web := writeTexts(t, "web", 19, 30, 9)
	code := writeTexts(t, "code", 3, 40, 9)
	long := writeTexts(t, "long", 1, 600, 1000) // larger than one shuffle window with packing
	many := writeTexts(t, "many", 1, 9000, 1)   // larger than one shuffle window without packing
	packed := func(path string, s pipeline.Streaming, strategy string) pipeline.Dataset {
		s.Transform = tokenize
		return pipeline.Stream(path, s).Pack(pipeline.Packing{Length: 32, Strategy: strategy})
	}
	mix := func(weights ...float64) pipeline.Dataset {
		return pipeline.MixNamed([]pipeline.Source{
			{Name: "web", Data: packed(web, pipeline.Streaming{}, ""), Weight: weights[0]},
			{Name: "code", Data: packed(code, pipeline.Streaming{}, ""), Weight: weights[1]},
			{Name: "books", Data: writeTokenDataset(t, "books", 90, 8, 30_000).Pack(pipeline.Packing{Length: 32}), Weight: weights[2]},
		}, 0)
	}
	return []streamCase{
		{name: "stored rows", data: pipeline.Stream(web, pipeline.Streaming{})},
		{name: "stored order", data: pipeline.Stream(code, pipeline.Streaming{}), order: "sequential"},
		{name: "transformed rows", data: pipeline.Stream(web, pipeline.Streaming{Transform: tokenize, Lanes: 3, Window: 50})},
		{name: "default window", data: pipeline.Stream(many, pipeline.Streaming{Transform: tokenize})},
		{name: "best fit", data: packed(web, pipeline.Streaming{Window: 20}, "")},
		{name: "smallest packed window", data: packed(long, pipeline.Streaming{}, "concat")},
		{name: "window by the packed length", data: pipeline.Stream(long, pipeline.Streaming{Transform: tokenize}).Pack(pipeline.Packing{Length: 1500})},
		{name: "epochs", data: packed(web, pipeline.Streaming{Length: 8*stepsBeforeSave + 11}, "")},
		{name: "mixture", data: mix(0.5, 0.3, 0.2)},
		{name: "changed mixture", data: mix(0.1, 0.6, 0.3), before: new(mix(0.5, 0.3, 0.2))},
	}
}

// stepsBeforeSave is the number of steps that are read before a stream's cursor is saved.
const stepsBeforeSave = 20

// For each kind of stream, resuming from a cursor that an earlier release saved yields the same rows as in that
// release, even if the cursor's Bookmarks field is cleared.
func TestStreamsResumeFromOldState(t *testing.T) {
	forReleasesSince(t, third, testStreamsResumeFromOldState)
}

func testStreamsResumeFromOldState(t *testing.T, r release) {
	cache := t.TempDir()
	open := func(c streamCase, data pipeline.Dataset, rank, world int) *pipeline.Pipeline {
		cfg := pipeline.Config{GlobalBatch: 8, Rank: rank, World: world, Order: c.order, Seed: 1<<63 + 5, AllowChanges: true}
		cfg.Cache = cache
		cfg.Warn = func(string) {}
		p, err := data.Open(t.Context(), cfg)
		check(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}
	cases := streamCases(t)
	var cursors []string
	for _, c := range cases {
		var cursor sampler.Cursor
		if c.before != nil {
			cursor, _ = readSteps(t, open(c, *c.before, 0, 1), cursor, stepsBeforeSave)
		}
		cursor, _ = readSteps(t, open(c, c.data, 0, 1), cursor, stepsBeforeSave)
		text, err := json.Marshal(cursor)
		check(t, err)
		cursors = append(cursors, string(text))
	}
	var got []string
	for i, text := range r.fixtureLines(t, "streams.jsonl", cursors) {
		var saved sampler.Cursor
		check(t, json.Unmarshal([]byte(text), &saved))
		c := cases[i]
		_, rows := readSteps(t, open(c, c.data, 0, 1), saved, 8)
		got = append(got, fmt.Sprintf("%s, rank 0 of 1:%s", c.name, rows))
		saved.Bookmarks = ""
		_, rows = readSteps(t, open(c, c.data, 1, 2), saved, 8)
		got = append(got, fmt.Sprintf("%s, rank 1 of 2, without bookmarks:%s", c.name, rows))
	}
	r.checkFixture(t, "streams.txt", got)
}

// readSteps resumes p from a cursor and reads the given number of steps. It returns the final cursor, and a line with
// the position and hash of each batch.
func readSteps(t *testing.T, p *pipeline.Pipeline, from sampler.Cursor, steps int) (after sampler.Cursor, line string) {
	epoch, skip, err := p.Resume(from)
	check(t, err)
	return readStepsAt(t, p, epoch, skip, steps)
}

// readStepsAt is like readSteps, but starts at step skip of the given epoch instead of at a cursor.
func readStepsAt(t *testing.T, p *pipeline.Pipeline, epoch, skip, steps int) (after sampler.Cursor, line string) {
	for b, err := range p.Epochs(t.Context(), epoch, skip, epoch+2) {
		check(t, err)
		var columns []batch.Column
		for _, c := range p.Columns() {
			columns = append(columns, b.Column(c.Name))
		}
		line += fmt.Sprintf(" %d/%d %.8s", b.Epoch, b.Index, hashColumns(columns...))
		after = p.Cursor(b.Step)
		if steps--; steps == 0 {
			break
		}
	}
	return after, line
}
