package main

import (
	"context"
	"errors"

	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// measureManyShards measures the time and memory that a new process with an empty cache needs to load its first batch
// from 100,000 remote shards.
func measureManyShards(ctx context.Context, c config, report func(...result)) error {
	type row struct {
		ID    int64   `parquet:"id"`
		Value float64 `parquet:"value"`
	}
	file, err := encodeParquet(100_000, func(id int64) row { return row{id, 1 / float64(1+id)} })
	if err != nil {
		return err
	}
	s, err := newStore(ctx, c.Dir, file, 1, 100_000)
	if err != nil {
		return err
	}
	defer s.close()
	for i, name := range []string{"first batch", "first batch after a resume"} {
		if err := s.reset(); err != nil {
			return err
		}
		u, err := c.runChild(ctx, task{First: &firstBatchTask{s.indexURL(0), s.cacheDir(), s.rows, i == 1}, Seed: c.Seed})
		if err != nil {
			return err
		}
		report(
			resultWithTarget(name, u.seconds, 2, "s"),
			resultWithTarget(name, u.megabytes, 300, "MB"))
	}
	return nil
}

// A firstBatchTask tells a subprocess to read one batch from a remote dataset.
type firstBatchTask struct {
	Index, Cache string
	Rows         int // rows per shard
	Resume       bool
}

func (f *firstBatchTask) run(ctx context.Context, seed uint64) error {
	cfg := pipe.Config{Order: "streaming", BatchSize: 16, Rank: 500, World: 1000, Seed: seed}
	cfg.Cache = f.Cache
	p, err := pipe.Open(ctx, f.Index, cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	epoch, skip := 0, 0
	if f.Resume {
		epoch, skip = 3, p.Steps()/2
	}
	for b, err := range p.Epoch(ctx, epoch, skip) {
		if err != nil {
			return err
		}
		reportToParent()
		return checkRows(b, f.Rows)
	}
	return errors.New("the epoch has no batches")
}
