package engine_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

func TestPadAfterTransform(t *testing.T) {
	const rows, pad = 20, 7
	path := writeTextLines(t, rows)
	files := filesDataset(path)
	tokensOf := func(sample int) []int64 { return textTokens(sample % 1000) } // a stream has huge sample numbers
	for name, d := range map[string]engine.Dataset{
		"Files":    files,
		"shards":   filesDataset(writeIDShards(t)),
		"Own":      engine.Own("rows", rowsWithDamage{}),
		"Mix":      engine.Mix([]engine.Dataset{files, files}, []float64{1, 2}, 0),
		"Stream":   engine.Stream(path, engine.Streaming{Length: rows}),
		"BucketBy": byTextLength(files, rows),
	} {
		for _, limits := range []struct{ maxLength, multiple int }{{0, 0}, {21, 8}} {
			t.Run(fmt.Sprint(name, limits), func(t *testing.T) {
				texts, alloc := &tokenizedTexts{tokens: tokensOf}, new(countingAllocator)
				cfg := texts.transformConfig()
				cfg.BatchSize, cfg.Alloc, cfg.Origins = 2, alloc, true
				cfg.Pad["input_ids"], cfg.MaxLength, cfg.PadMultiple = pad, limits.maxLength, limits.multiple
				p := openDataset(t, d, cfg)
				if texts.rowsRead > 0 {
					t.Error("Open called the Transform")
				}
				for b, err := range p.Epoch(t.Context(), 0, 0) {
					if err != nil {
						t.Fatal(err)
					}
					wantTokens, wantMask := referencePad(mapRows(b.Samples, tokensOf), pad, limits.maxLength, limits.multiple)
					if c := b.Column("input_ids"); c.Ragged() || !slices.Equal(batch.View[int64](c), wantTokens) {
						t.Fatalf("got %v with %v, want %v", c.Field, batch.View[int64](c), wantTokens)
					}
					if name == "BucketBy" && !slices.Equal(batch.View[int64](b.Column("attention_mask")), wantMask) {
						t.Fatalf("the mask of samples %v is not %v", b.Samples, wantMask)
					}
					if len(b.Origins) != len(b.Samples) {
						t.Fatalf("got %d origins for %d samples", len(b.Origins), len(b.Samples))
					}
				}
				if n := alloc.inUse.Load(); n != 0 {
					t.Errorf("%d batches were not released", n)
				}
			})
		}
	}
}

// referencePad is a simple reference implementation of truncation and padding. It returns the flattened tokens and
// their attention mask.
func referencePad(rows [][]int64, pad int64, maxLength, multiple int) (tokens, mask []int64) {
	width := 0
	for i, row := range rows {
		if maxLength > 0 && len(row) > maxLength {
			rows[i] = row[:maxLength]
		}
		width = max(width, len(rows[i]))
	}
	for multiple > 0 && width%multiple != 0 {
		width++
	}
	for _, row := range rows {
		tokens = append(tokens, padRight(row, width, pad)...)
		mask = append(mask, padRight(slices.Repeat([]int64{1}, len(row)), width, 0)...)
	}
	return tokens, mask
}

// With buckets, the transform's other lists stay aligned with its tokens, its own mask is kept, and text is untouched.
func TestPadAfterTransformAlignsOtherColumns(t *testing.T) {
	cfg := engine.Config{Options: storage.Options{Pad: map[string]float64{"input_ids": 9}, MaxLength: 3}}
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		tokens := [][]int32{{1, 2, 3, 4}, {5}}
		return batch.From(b.Step, batch.Ragged("input_ids", tokens), batch.Ragged("labels", tokens),
			batch.Ragged("attention_mask", [][]bool{{false, true, true, true}, {true}}), batch.Strings("text", []string{"abcd", "e"}))
	}
	b, err := openDataset(t, byTextLength(filesDataset(writeTextLines(t, 2)), 2), cfg).Read(t.Context(), batch.Step{Samples: []int{0}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for name, want := range map[string][]int{
		"input_ids":      {1, 2, 3, 5, 9, 9},
		"labels":         {1, 2, 3, 5, -100, -100},
		"attention_mask": {0, 1, 1, 1, 0, 0},
		"text":           {'a', 'b', 'c', 'd', 'e'},
	} {
		if got := batch.Append([]int{}, b.Column(name)); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestPadAfterTransformErrors(t *testing.T) {
	files := filesDataset(writeTextLines(t, 4))
	tokenize := (&tokenizedTexts{tokens: textTokens}).transformConfig().Transform
	unchanged := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) { return b, nil }
	padding := func(column string, value float64) storage.Options {
		return storage.Options{Pad: map[string]float64{column: value}, SkipBad: 4}
	}
	for want, cfg := range map[string]engine.Config{
		`"input_id", but the batches have no such column`: {Transform: tokenize, Options: padding("input_id", 0)},
		"cannot be applied to column length":              {Transform: tokenize, Options: padding("length", 0)},
		"cannot be applied to column text":                {Transform: unchanged, Options: padding("text", 0)},
		"0.5 cannot be represented as int64":              {Transform: tokenize, Options: padding("input_ids", 0.5)},
		"Options.MaxLength requires a column":             {Transform: tokenize, Options: storage.Options{MaxLength: 8}},
		`column "input_ids"`:                              {Options: padding("input_ids", 0)},
	} {
		for _, d := range []engine.Dataset{files, byTextLength(files, 4)} {
			p, err := d.Open(t.Context(), cfg)
			if err == nil {
				err = firstError(t, p)
				p.Close()
			}
			checkErrorContains(t, err, want)
		}
	}
}

func TestNewRejectsOptionsThatWouldChangeRows(t *testing.T) {
	for want, opts := range map[string]storage.Options{
		"support Options.Pad, Options.MaxLength;": {Pad: map[string]float64{"id": 0}, MaxLength: 3},
		"support Options.Columns;":                {Columns: []string{"id"}, Cache: t.TempDir()},
		"":                                        {SkipBad: 1, Skipped: func(error) {}, Alloc: batch.Heap, Pad: map[string]float64{}, Cache: t.TempDir(), Nulls: true},
	} {
		if want == "" {
			newPipeline(t, rowsWithDamage{}, engine.Config{Options: opts})
			continue
		}
		_, err := engine.New(rowsWithDamage{}, engine.Config{Options: opts})
		checkErrorContains(t, err, want, "pipeline.Own")
	}
}

// A tokenizer that pads its own batches returns fixed shapes. Its mask must still be resized with the tokens.
func TestPadAfterTransformResizesFixedShapeMask(t *testing.T) {
	cfg := engine.Config{Options: storage.Options{Pad: map[string]float64{"input_ids": 9}, MaxLength: 2, PadMultiple: 4}}
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		return batch.From(b.Step, batch.Values("input_ids", []int64{1, 2, 3, 4, 9, 9}, 3),
			batch.Values("attention_mask", []int64{1, 1, 1, 1, 0, 0}, 3))
	}
	b, err := openDataset(t, byTextLength(filesDataset(writeTextLines(t, 2)), 2), cfg).Read(t.Context(), batch.Step{Samples: []int{0}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	for name, want := range map[string][]int64{
		"input_ids":      {1, 2, 9, 9, 4, 9, 9, 9},
		"attention_mask": {1, 1, 0, 0, 1, 0, 0, 0},
	} {
		if got := batch.View[int64](b.Column(name)); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
