package engine_test

import (
	"context"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// columnlessData is a dataset of numTexts rows with no columns, for tests that need only the sample indices.
type columnlessData struct{}

func (columnlessData) Len() int { return numTexts }

func (columnlessData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step)
}

// packedTokens returns the total number of tokens in group, without padding.
func packedTokens(group []int) (tokens int) {
	for _, sample := range group {
		tokens += textLength(sample)
	}
	return tokens
}

func TestReplacementRowsRespectSamplerTokenLimit(t *testing.T) {
	lengths := make([]int, numTexts)
	for sample := range lengths {
		lengths[sample] = textLength(sample)
	}
	for _, kind := range []struct {
		order func([]int, int) (sampler.Order, error)
		takes func([]int) int
	}{{sampler.Packed, packedTokens}, {sampler.Bucketed, paddedTokens}} {
		order, err := kind.order(lengths, tokenLimit)
		if err != nil {
			t.Fatal(err)
		}
		for _, isBad := range []func(int) bool{
			func(sample int) bool { return sample%10 == 0 },
			func(sample int) bool { return sample%7 < 4 },
			func(sample int) bool { return textLength(sample) < 15 },
		} {
			cfg := configRejecting(isBad)
			cfg.Sampler = func([]int) (sampler.Order, error) { return order, nil }
			checkTokenLimit(t, func() (*engine.Pipeline, error) { return engine.New(columnlessData{}, cfg) }, isBad, kind.takes)
		}
	}
}

func TestMissingShardReplacementsRespectTokenLimit(t *testing.T) {
	const limit = 12
	data := newShardFixture(t, 0, 4, 1)
	data.deleteShards(t, 1)
	lengths := make([]int, 4*shardRows)
	for sample := range lengths {
		lengths[sample] = 1 + sample%5
	}
	order, err := sampler.Packed(lengths, limit)
	if err != nil {
		t.Fatal(err)
	}
	cfg := engine.Config{BatchSize: 1, Sampler: func([]int) (sampler.Order, error) { return order, nil }}
	cfg.Columns = []string{"id"}
	got := runEpoch(t, filesDataset(data.indexURL()), withSkipBad(shardRows, cfg), 0, 0)
	if got.err != nil || len(got.ids()) != len(lengths) {
		t.Fatalf("%d rows, want %d: %v", len(got.ids()), len(lengths), got.err)
	}
	for _, row := range got.steps {
		tokens := 0
		for _, id := range row {
			tokens += lengths[id]
		}
		if tokens > limit || slices.ContainsFunc(row, func(id int) bool { return id/shardRows == 1 }) {
			t.Errorf("the row of %v has %d tokens: want at most %d, and no lost sample", row, tokens, limit)
		}
	}
}
