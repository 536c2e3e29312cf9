package engine_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	skips "github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/sampler"
)

// withBadRow returns cfg with a transform that rejects the row with the given ID, and with SkipBad increased by one.
func withBadRow(id int, cfg engine.Config) engine.Config {
	cfg.SkipBad++
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		if k := slices.Index(batch.View[int64](b.Column("id")), int64(id)); k >= 0 {
			return nil, &batch.SampleError{Sample: b.Samples[k], Err: errors.New("damaged")}
		}
		return b, nil
	}
	return cfg
}

// sampleEveryThirdRow is a Config.Sampler that yields every third row of a four-shard dataset, in shuffled order.
func sampleEveryThirdRow([]int) (sampler.Order, error) {
	var rows []int
	for row := 0; row < 4*shardRows; row += 3 {
		rows = append(rows, row)
	}
	return sampler.Subset(sampler.Shuffled(len(rows)), rows)
}

func TestHeldOutRowsNeverReplaceBadRows(t *testing.T) {
	const second, last = 1000, 4*shardRows - 1
	a, b := filesDataset(newShardFixture(t, 0, 4, 2).dir), filesDataset(newShardFixture(t, second, 1, 2).dir)
	weighted := a.Weighted(slices.Repeat([]float64{0, 0, 0, 1}, shardRows), 200)
	ones := slices.Repeat([]float64{1}, last+1)
	pairs := a.BucketBy(engine.Bucketing{Size: 2, Lengths: ones})
	firstBucket := func([]int) (sampler.Order, error) { return sampler.Sequential(1), nil }
	pair := runEpoch(t, pairs.Select([]int{0}), engine.Config{}, 0, 0).ids()
	low, high := slices.Min(pair), slices.Max(pair)
	for name, c := range map[string]struct {
		data      engine.Dataset
		sampler   func([]int) (sampler.Order, error)
		bad, want int
	}{
		"all rows":           {a, nil, last, 0},
		"concat":             {engine.Concat(a, b), nil, last, second},
		"sampler":            {a, sampleEveryThirdRow, 6, 9},
		"selection":          {a.Select([]int{9, 5, 2}), nil, 5, 2},
		"weighted":           {weighted, nil, 7, 11},
		"mixture":            {engine.Mix([]engine.Dataset{a, b}, []float64{1, 1}, 200), nil, last, second},
		"weight 0":           {engine.Mix([]engine.Dataset{a.Select([]int{3}), b, a.Select([]int{8})}, []float64{1, 0, 1}, 8), nil, 3, 8},
		"weighted in concat": {engine.Concat(b, weighted), nil, second + shardRows - 1, 3},
		"buckets":            {pairs, nil, 7, 8},
		"selected buckets":   {pairs.Select([]int{0}), nil, high, low},
		"sampled buckets":    {pairs, firstBucket, high, low},
	} {
		cfg := engine.Config{BatchSize: 4, Sampler: c.sampler}
		want := runEpoch(t, c.data, cfg, 1, 0).ids()
		if !slices.Contains(want, c.bad) {
			t.Fatalf("%s: the pass %v lacks row %d", name, want, c.bad)
		}
		for k := range want {
			if want[k] == c.bad {
				want[k] = c.want
			}
		}
		if got := runEpoch(t, c.data, withBadRow(c.bad, cfg), 1, 0); got.err != nil || !slices.Equal(got.ids(), want) {
			t.Errorf("%s: %v, %v, want %v", name, got.ids(), got.err, want)
		}
	}
	if got := runEpoch(t, engine.Mix([]engine.Dataset{a.Select([]int{3}), b}, []float64{1, 0}, 8), withBadRow(3, engine.Config{}), 0, 0); got.err == nil {
		t.Errorf("the only allowed row is bad, and the pass has %v", got.ids())
	}
}

func TestHeldOutRowsNeverReplaceMissingRows(t *testing.T) {
	l := newShardFixture(t, 0, 4, 2)
	cfg := withSkipBad(shardRows, engine.Config{BatchSize: 4, Sampler: sampleEveryThirdRow})
	before := runEpoch(t, filesDataset(l.dir), cfg, 0, 0)
	l.deleteShards(t, 1)
	for _, other := range checkReplacements(t, before, runEpoch(t, filesDataset(l.dir), cfg, 0, 0), 1) {
		if other%3 != 0 {
			t.Errorf("row %d is held out, and replaces a lost one", other)
		}
	}
}

func TestEvaluationDropsBadAndMissingRows(t *testing.T) {
	l := newShardFixture(t, 0, 3, 2)
	l.deleteShards(t, 1)
	p, err := filesDataset(l.dir).Open(t.Context(), withBadRow(2, withSkipBad(shardRows, engine.Config{BatchSize: 5, Order: "sequential"})))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	var got, want []int
	for b, err := range p.Epoch(skips.WithEachOnce(t.Context()), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, b.Samples[:b.Rows()]...)
	}
	for row := range 3 * shardRows {
		if row != 2 && row/shardRows != 1 {
			want = append(want, row)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("evaluated rows = %v, want %v", got, want)
	}
}

func TestHeldOutRowsNeverReplaceMissingRowsInConcat(t *testing.T) {
	l := newShardFixture(t, 0, 4, 2)
	// One row of another dataset comes first, so sampleEveryThirdRow selects rows 2, 5, 8 and so on of l.
	data := func() engine.Dataset {
		return engine.Concat(filesDataset(newShardFixture(t, 1000, 1, 2).dir).Select([]int{0}), filesDataset(l.dir))
	}
	cfg := withSkipBad(shardRows, engine.Config{BatchSize: 4, Sampler: sampleEveryThirdRow})
	before := runEpoch(t, data(), cfg, 0, 0)
	l.deleteShards(t, 1)
	for _, other := range checkReplacements(t, before, runEpoch(t, data(), cfg, 0, 0), 1) {
		if other%3 != 2 {
			t.Errorf("row %d is held out, and replaces a lost one", other)
		}
	}
}
