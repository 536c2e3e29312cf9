package engine_test

import (
	"context"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// multimodalDocuments returns token, position and image patch columns, with one document for each n in numbers.
// Document n repeats the token n, and has two position IDs per token and n%3 patches. Only multiples of 10 have more
// than 16 tokens.
func multimodalDocuments(numbers []int) []batch.Column {
	var tokens, positions [][]int32
	var patches [][]float32
	for _, n := range numbers {
		length := 2 + n%5
		if n%10 == 0 {
			length = 17
		}
		tokens = append(tokens, slices.Repeat([]int32{int32(n)}, length))
		positions = append(positions, slices.Repeat([]int32{int32(n), int32(-n)}, length))
		patches = append(patches, slices.Repeat([]float32{float32(n), 0.5}, n%3))
	}
	return []batch.Column{batch.Ragged("input_ids", tokens), reshapeToPairs(batch.Ragged("position_ids", positions)), reshapeToPairs(batch.Ragged("patches", patches))}
}

func reshapeToPairs(c batch.Column) batch.Column {
	c.Shape = []int{-1, 2}
	for i := range c.Offsets {
		c.Offsets[i] /= 2
	}
	return c
}

func TestPackKeepsExtraColumnsAlignedWithDocuments(t *testing.T) {
	const length, documents = 16, 40
	var numbers []int
	for n := 1; n <= documents; n++ {
		numbers = append(numbers, n)
	}
	stored := writeShards(t, multimodalDocuments(numbers)...)
	transform := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		var numbers []int
		for i := range rows.Len() {
			numbers = append(numbers, int(batch.View[int32](rows.Column("input_ids").Row(i))[0]))
		}
		return multimodalDocuments(numbers), nil
	}
	for name, d := range map[string]engine.Dataset{"counted": filesDataset(stored), "stream": engine.Stream(stored, engine.Streaming{Transform: transform, Length: 30})} {
		t.Run(name, func(t *testing.T) {
			packed := d.Pack(engine.Packing{Length: length, Keep: engine.Keep("patches", "position_ids"), TooLong: "drop"})
			seen := map[int64]bool{}
			for b, err := range openDataset(t, packed, engine.Config{BatchSize: 3}).Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				for row := range b.Samples {
					ids, positions := batch.View[int64](b.Column("input_ids").Row(row)), batch.View[int64](b.Column("position_ids").Row(row))
					var want []float32
					for k, n := range ids {
						if n > 0 && (positions[k] != n || positions[length+k] != -n) {
							t.Fatalf("the tokens %v have the positions %v", ids, positions)
						}
						if n > 0 && (k == 0 || ids[k-1] != n) {
							want = append(want, slices.Repeat([]float32{float32(n), 0.5}, int(n%3))...)
							seen[n] = true
						}
					}
					if got := batch.View[float32](b.Column("patches").Row(row)); !slices.Equal(got, want) {
						t.Fatalf("the tokens %v have the patches %v", ids, got)
					}
				}
			}
			for n := int64(1); n <= documents; n++ {
				if seen[n] != (n%10 != 0) {
					t.Errorf("document %d was delivered: %v", n, seen[n])
				}
			}
		})
	}
}

func TestPackFillsMissingPerTokenColumns(t *testing.T) {
	// Only the odd documents from 41 to 99 have token_type_ids and weights. Both columns are copies of the tokens.
	has := func(n int64) bool { return n > 40 && n < 100 && n%2 == 1 }
	documents := func(numbers []int64) []batch.Column {
		tokens, values := make([][]int64, len(numbers)), make([][]int64, len(numbers))
		for i, n := range numbers {
			tokens[i] = slices.Repeat([]int64{n}, 2+int(n%19)) // documents longer than 16 tokens are split
			if has(n) {
				values[i] = tokens[i]
			}
		}
		columns := []batch.Column{batch.Ragged("input_ids", tokens), batch.Ragged("token_type_ids", values), batch.Ragged("weights", values)}
		if !slices.ContainsFunc(numbers, has) {
			return columns[:1]
		}
		return columns
	}
	var numbers []int64
	for n := range int64(150) {
		numbers = append(numbers, n+1)
	}
	chats, text := writeShards(t, documents(numbers[:100])...), writeShards(t, documents(numbers[100:])...)
	transform := func(_ context.Context, rows engine.Rows) ([]batch.Column, error) {
		var numbers []int64
		for i := range rows.Len() {
			numbers = append(numbers, batch.View[int64](rows.Column("input_ids").Row(i))[0])
		}
		return documents(numbers), nil
	}
	opts := storage.Options{Fill: map[string]float64{"weights": -1}}
	for name, d := range map[string]engine.Dataset{
		"counted":   engine.Files(chats, opts),
		"joined":    engine.Concat(filesDataset(text), engine.Files(chats, opts)),
		"stream":    engine.Stream(chats, engine.Streaming{Options: opts, Length: 90}),
		"transform": engine.Stream(chats, engine.Streaming{Options: opts, Length: 90, Window: 8, Transform: transform}),
	} {
		t.Run(name, func(t *testing.T) {
			seen := map[bool]bool{}
			for b, err := range openDataset(t, d.Pack(engine.Packing{Length: 16}), engine.Config{BatchSize: 3}).Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				types, weights := batch.View[int64](b.Column("token_type_ids")), batch.View[int64](b.Column("weights"))
				for k, n := range batch.View[int64](b.Column("input_ids")) {
					want := [2]int64{0, -1}
					if has(n) || n == 0 {
						want = [2]int64{n, n}
					}
					if got := [2]int64{types[k], weights[k]}; got != want {
						t.Fatalf("token %d has the type and weight %v, want %v", n, got, want)
					}
					seen[has(n)] = true
				}
			}
			if !seen[true] {
				t.Error("no document with token_type_ids and weights was delivered")
			}
		})
	}
}
