package main

import (
	"context"
	"fmt"

	pipe "github.com/shardfeed/shardfeed/pipeline"
)

func measureShares(ctx context.Context, c config, report func(...result)) error {
	for _, shard := range []func(rows, size int) (shardFile, error){parquetShard, tarShard} {
		file, err := shard(100, 20_000)
		if err != nil {
			return err
		}
		s, err := newStore(ctx, c.Dir, file, 1, 1024)
		if err != nil {
			return err
		}
		results, err := s.measureShares(ctx, pipe.Config{Order: "streaming", BatchSize: 16, Seed: c.Seed}, 6, 7, 8, 24, 256)
		s.close()
		if err != nil {
			return err
		}
		report(results...)
	}
	return nil
}

// measureShares measures the percentage of the dataset that a single machine downloads, for each cluster size in
// machines.
func (s *store) measureShares(ctx context.Context, cfg pipe.Config, machines ...int) (results []result, err error) {
	add := func(label string, percent, target float64) {
		r := result{Label: fmt.Sprintf("%s, 1 of %d, %s", s.suffix, cfg.World, label), Value: percent, Unit: "percent"}
		if target > 0 {
			r.Target, r.HasTarget = target, true
		}
		results = append(results, r)
	}
	for _, n := range machines {
		cfg.Rank, cfg.World = n/2, n
		d, err := s.measureDownloads(ctx, cfg, 0, 2)
		if err != nil {
			return nil, err
		}
		target := 115 / float64(n)
		if s.numShards/n < 14 { // with few shards per machine, the partly used first and last shards matter more
			target = 200 / float64(n)
		}
		add("before the first batch", d.firstBatch, 5)
		add("first epoch", d.epochs[0], target)
		add("second epoch", d.epochs[1]-d.epochs[0], 0)
		if d, err = s.measureDownloads(ctx, cfg, d.steps/2, 1); err != nil {
			return nil, err
		}
		add("finished shards after a resume", d.unused, 0)
	}
	if s.suffix == "parquet" {
		cfg.Rank, cfg.World = 0, 1
		cfg.Columns = []string{"id"}
		d, err := s.measureDownloads(ctx, cfg, 0, 1)
		if err != nil {
			return nil, err
		}
		add("one small column", d.epochs[0], 5)
	}
	return results, nil
}

// downloadStats records how much data a rank downloaded, as percentages of the dataset's size.
type downloadStats struct {
	firstBatch float64   // downloaded before the first batch
	epochs     []float64 // cumulative total at the end of each epoch
	unused     float64   // downloaded from shards that contributed no rows to any batch
	steps      int       // number of steps per epoch
}

// measureDownloads clears the cache, reads the given number of epochs, and returns how much data was downloaded. It
// omits the first skip batches of each epoch.
func (s *store) measureDownloads(ctx context.Context, cfg pipe.Config, skip, epochs int) (d downloadStats, err error) {
	if err := s.reset(); err != nil {
		return d, err
	}
	cfg.Cache = s.cacheDir()
	p, err := pipe.Open(ctx, s.indexURL(0), cfg)
	if err != nil {
		return d, err
	}
	defer p.Close()
	usedShards := map[int]bool{}
	for epoch := range epochs {
		for b, err := range p.Epoch(ctx, epoch, skip) {
			if err == nil {
				err = checkRows(b, s.rows)
			}
			if err != nil {
				return d, err
			}
			if len(usedShards) == 0 {
				d.firstBatch = s.percentDownloaded(nil)
			}
			for _, sample := range b.Samples {
				usedShards[sample/s.rows] = true
			}
		}
		d.epochs = append(d.epochs, s.percentDownloaded(nil))
	}
	err = p.Close()
	d.unused, d.steps = s.percentDownloaded(usedShards), p.Steps()
	return d, err
}
