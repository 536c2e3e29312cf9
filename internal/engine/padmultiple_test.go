package engine_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// sentences is a custom dataset in which each row contains the tokens of one sentence.
type sentences [][]int64

func (s sentences) Len() int { return len(s) }

func (s sentences) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var rows [][]int64
	for _, sample := range step.Samples {
		rows = append(rows, s[sample])
	}
	return batch.From(step, batch.Ragged("tokens", rows))
}

// sentencesOfEachLength returns n sentences with lengths from 0 to n-1. Each token equals the length of its sentence.
func sentencesOfEachLength(n int) (rows sentences) {
	for length := range n {
		rows = append(rows, slices.Repeat([]int64{int64(length)}, length))
	}
	return rows
}

func TestPadMultiple(t *testing.T) {
	rows := sentencesOfEachLength(30)
	dir := writeShards(t, batch.Ragged("tokens", rows))
	files, own := engine.Files(dir, storage.Options{}), engine.Own("own", rows)
	same := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		return []batch.Column{rows.Column("tokens")}, nil
	}
	for name, c := range map[string]struct {
		data                   engine.Dataset
		batchSize, rows, limit int
	}{
		"files":         {files, 3, 30, 0},
		"single rows":   {files, 1, 30, 0},
		"own":           {own, 1, 30, 0},
		"concat":        {engine.Concat(files, own), 3, 60, 0},
		"mix":           {engine.Mix([]engine.Dataset{files, own}, []float64{1, 2}, 45), 3, 45, 0},
		"stream":        {engine.Stream(dir, engine.Streaming{Length: 30}), 3, 30, 0},
		"transform":     {engine.Stream(dir, engine.Streaming{Length: 30, Transform: same}), 3, 30, 0},
		"buckets":       {files.Bucket(60, ""), 1, 30, 60},
		"own's buckets": {own.Bucket(60, ""), 1, 30, 60},
	} {
		t.Run(name, func(t *testing.T) {
			opts := storage.Options{Pad: map[string]float64{"tokens": -1}, Cache: t.TempDir()}
			cfg := engine.Config{BatchSize: c.batchSize, Options: opts}
			unrounded := openDataset(t, c.data, cfg).Cursor(batch.Step{}) // also caches the buckets computed without PadMultiple
			cfg.PadMultiple = 8
			p := openDataset(t, c.data, cfg)
			seen := 0
			for b, err := range p.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				seen += b.Rows()
				checkPaddedTo8(t, b, c.limit)
			}
			if seen != c.rows {
				t.Errorf("got %d rows, want %d", seen, c.rows)
			}
			if _, _, err := p.Resume(unrounded); (err != nil) != (c.limit > 0) {
				t.Errorf("only buckets must refuse a cursor without the option, got %v", err)
			}
		})
	}
}

// checkPaddedTo8 checks that the rows of b, which come from sentencesOfEachLength, are padded to a multiple of 8
// tokens. limit is the maximum number of tokens per batch, or 0 without bucketing.
func checkPaddedTo8(t *testing.T, b *batch.Batch, limit int) {
	t.Helper()
	tokens := batch.View[int64](b.Column("tokens"))
	width := 8
	for width < int(slices.Max(tokens)) {
		width += 8
	}
	if len(tokens) != width*len(b.Samples) || limit > 0 && len(tokens) > limit {
		t.Fatalf("%d rows have %d tokens, want a length of %d within the limit %d", len(b.Samples), len(tokens), width, limit)
	}
	var want, mask []int64
	for row := range slices.Chunk(tokens, width) {
		n := max(0, int(row[0]))
		want = slices.Concat(want, slices.Repeat(row[:1], n), slices.Repeat([]int64{-1}, width-n))
		mask = slices.Concat(mask, slices.Repeat([]int64{1}, n), make([]int64, width-n))
	}
	if !slices.Equal(tokens, want) {
		t.Errorf("got %v, want %v", tokens, want)
	}
	if limit > 0 && !slices.Equal(batch.View[int64](b.Column("attention_mask")), mask) {
		t.Errorf("the mask isn't %v", mask)
	}
}

// tokenPairs is a dataset whose rows have a fixed shape of two tokens.
type tokenPairs struct{}

func (tokenPairs) Len() int { return 4 }

func (tokenPairs) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step, batch.Values("tokens", make([]int64, 2*len(step.Samples)), 2))
}

func TestPadMultipleErrors(t *testing.T) {
	dir := writeShards(t, batch.Ragged("tokens", sentencesOfEachLength(30)))
	files := func(multiple int) engine.Dataset { return engine.Files(dir, storage.Options{PadMultiple: multiple}) }
	for want, data := range map[string]engine.Dataset{
		"PadMultiple -1":                 files(-1),
		"no column is padded":            files(8),
		"is 4 for source 1":              engine.Concat(files(8), files(4)),
		"row 25 has 25 tokens (32 after": files(8).Bucket(30, ""),
		"the packed length 30":           files(8).Pack(engine.Packing{Length: 30}),
		"has a fixed shape":              engine.Own("pairs", tokenPairs{}).Bucket(30, ""),
	} {
		_, err := data.Open(t.Context(), engine.Config{Options: storage.Options{PadMultiple: 8, Cache: t.TempDir()}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
