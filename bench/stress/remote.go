package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// remoteShape specifies the size of a simulated remote Parquet dataset, and of the training job that reads it.
type remoteShape struct {
	sources, shards int // number of source datasets, and shards per source
	rows, rowBytes  int // rows per shard, and bytes per row
	ranks, batch    int // world size, and batch size per rank
}

func (shape remoteShape) newStore(ctx context.Context, dir string) (*store, error) {
	file, err := parquetShard(shape.rows, shape.rowBytes)
	if err != nil {
		return nil, err
	}
	return newStore(ctx, dir, file, shape.sources, shape.shards)
}

// middleRankConfig returns the pipeline configuration for rank number shape.ranks/2.
func (shape remoteShape) middleRankConfig(c config) pipe.Config {
	return pipe.Config{Order: c.remoteOrder(), Seed: c.Seed, BatchSize: shape.batch, Rank: shape.ranks / 2, World: shape.ranks}
}

func (c config) remoteOrder() string { return cmp.Or(c.Order, "streaming:auto") }

func measureRemoteStart(ctx context.Context, c config, report func(...result)) error {
	shape := remoteShape{sources: 1, shards: 1024, rows: 1024, rowBytes: 128 << 10, ranks: 8, batch: 256}
	r, err := shape.measureFirstBatch(ctx, c, 2e9)
	if err != nil {
		return err
	}
	report(r)
	return nil
}

// measureFirstBatch measures how many bytes a rank downloads before its first batch, and compares that with limit. To
// save disk space, it stops once twice that limit has been downloaded.
func (shape remoteShape) measureFirstBatch(ctx context.Context, c config, limit int64) (result, error) {
	s, err := shape.newStore(ctx, c.Dir)
	if err != nil {
		return result{}, err
	}
	defer s.close()
	if err := s.reset(); err != nil {
		return result{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	errLimitExceeded := errors.New("the benchmark was stopped because it downloaded too much data before the first batch")
	s.server.SetHook(func(_ int, w http.ResponseWriter, _ *http.Request) http.ResponseWriter {
		if s.server.Bytes("") > 2*limit {
			cancel(errLimitExceeded)
		}
		return w
	})
	label := "served before step 1"
	served, err := s.bytesUntilFirstBatch(ctx, shape.middleRankConfig(c))
	if err != nil && errors.Is(context.Cause(ctx), errLimitExceeded) {
		label = "served when the run was stopped, before step 1"
		served = s.server.Bytes("")
	} else if err != nil {
		return result{}, err
	}
	return resultWithTarget(label, float64(served)/1e9, float64(limit)/1e9, "GB"), nil
}

func (s *store) bytesUntilFirstBatch(ctx context.Context, cfg pipe.Config) (int64, error) {
	cfg.Cache = s.cacheDir()
	cfg.CacheSize = 2 * int64(s.numShards) * int64(len(s.data)) // large enough for any sampling order, regardless of free disk space
	p, err := pipe.Open(ctx, s.indexURL(0), cfg)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	for b, err := range p.Epoch(ctx, 0, 0) {
		if err != nil {
			return 0, err
		}
		served := s.server.Bytes("")
		return served, checkRows(b, s.rows)
	}
	return 0, errors.New("internal error: the benchmark dataset produced no batches")
}

func measureRemoteEpoch(ctx context.Context, c config, report func(...result)) error {
	shape := remoteShape{sources: 1, shards: 1024, rows: 1024, rowBytes: 2 << 10, batch: 256}
	results, err := shape.measureEpochDownloads(ctx, c, 7, 8, 24)
	if err != nil {
		return err
	}
	report(results...)
	return nil
}

// measureEpochDownloads measures the percentage of the dataset that one single-rank machine downloads in an epoch. It
// returns one result for each cluster size in machines.
func (shape remoteShape) measureEpochDownloads(ctx context.Context, c config, machines ...int) (results []result, err error) {
	s, err := shape.newStore(ctx, c.Dir)
	if err != nil {
		return nil, err
	}
	defer s.close()
	for _, n := range machines {
		shape.ranks = n
		d, err := s.measureDownloads(ctx, shape.middleRankConfig(c), 0, 1)
		if err != nil {
			return nil, err
		}
		label := fmt.Sprintf("fetched by 1 of %d machines", n)
		results = append(results, resultWithTarget(label, d.epochs[0], 115/float64(n), "percent"))
	}
	return results, nil
}
