package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/shardfeed/shardfeed/bench/workload"
	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// measureManyShards measures a new process with an empty cache, up to its first batch.
func measureManyShards(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	if c.Program == nil {
		return nil
	}
	type row struct {
		ID    int64   `parquet:"id"`
		Value float64 `parquet:"value"`
	}
	file, err := parquetOf(100_000, func(id int64) row { return row{id, 1 / float64(1+id)} })
	if err != nil {
		return err
	}
	s, err := newStore(ctx, c.Dir, file, 100_000)
	if err != nil {
		return err
	}
	defer s.close()
	for i, name := range []string{"first batch", "first batch after a resume"} {
		if err := s.reset(); err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, c.Program[0], c.Program[1:]...)
		cmd.Env = append(os.Environ(), task{First: &firstBatch{s.index(), s.cache(), s.rows, i == 1}, Seed: c.Seed}.env())
		cmd.Stderr = os.Stderr
		began := time.Now()
		out, err := cmd.Output()
		var at, peak int64
		if err == nil {
			_, err = fmt.Sscan(string(out), &at, &peak)
		}
		if err != nil {
			return err
		}
		for _, r := range []Result{{Value: time.Unix(0, at).Sub(began).Seconds(), Unit: "s", AgainstValue: 2}, {Value: float64(peak) / 1e6, Unit: "MB", AgainstValue: 300}} {
			if r.Workload, r.Measure, r.Against = name, "many-shards", "the target"; r.Value == 0 {
				continue
			}
			if err := compare(comparison{result: &r}); err != nil {
				return err
			}
		}
	}
	return nil
}

// firstBatch is the task of a process that reads one batch from a store.
type firstBatch struct {
	Index, Cache string
	Rows         int // of a shard
	Resume       bool
}

// run prints when the batch arrived, and the peak memory until then.
func (f *firstBatch) run(ctx context.Context, seed uint64) error {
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
		fmt.Println(time.Now().UnixNano(), peakMemory())
		return checkIDs(b, f.Rows)
	}
	return errors.New("bench: the epoch has no batches")
}
