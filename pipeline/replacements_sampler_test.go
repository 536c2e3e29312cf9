package pipeline_test

import (
	"context"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// columnlessData is a dataset of numTexts rows with no columns, for tests that need only the sample indices.
type limitData struct{}

func (limitData) Len() int { return limitTexts }

func (limitData) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step)
}

// packedTokens returns the total number of tokens in group, without padding.
func packedTokens(group []int) (tokens int) {
	for _, sample := range group {
		tokens += limitLength(sample)
	}
	return tokens
}

func TestReplacementsFitTheGroupsOfASampler(t *testing.T) {
	lengths := make([]int, limitTexts)
	for sample := range lengths {
		lengths[sample] = limitLength(sample)
	}
	for _, kind := range []struct {
		order func([]int, int) (sampler.Order, error)
		takes func([]int) int
	}{{sampler.Packed, packedTokens}, {sampler.Bucketed, paddedTokens}} {
		order, err := kind.order(lengths, limitTokens)
		if err != nil {
			t.Fatal(err)
		}
		for _, isBad := range []func(int) bool{
			func(sample int) bool { return sample%10 == 0 },
			func(sample int) bool { return sample%7 < 4 },
			func(sample int) bool { return limitLength(sample) < 15 },
		} {
			cfg := failingFor(isBad)
			cfg.Sampler = func([]int) (sampler.Order, error) { return order, nil }
			checkLimit(t, func() (*pipeline.Pipeline, error) { return pipeline.New(limitData{}, cfg) }, isBad, kind.takes)
		}
	}
}

func TestReplacementsOfALostShardFitTheGroupsOfASampler(t *testing.T) {
	const limit = 12
	data := newLossy(t, 0, 4, 1)
	data.lose(t, 1)
	lengths := make([]int, 4*shardRows)
	for sample := range lengths {
		lengths[sample] = 1 + sample%5
	}
	order, err := sampler.Packed(lengths, limit)
	if err != nil {
		t.Fatal(err)
	}
	cfg := pipeline.Config{BatchSize: 1, Sampler: func([]int) (sampler.Order, error) { return order, nil }}
	cfg.Columns = []string{"id"}
	got := passOf(t, filesAt(data.remote()), skipping(shardRows, cfg), 0, 0)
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
