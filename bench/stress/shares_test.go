package main

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// The "shares" benchmark, which measures the fraction of a dataset that each machine downloads, meets its targets on
// small Parquet and tar datasets.
func TestPerMachineDownloadsMeetTargets(t *testing.T) {
	long.Test(t)
	machines := []int{7, 32}
	if testing.Short() {
		machines = machines[1:]
	}
	for _, shard := range []func(rows, size int) (shardFile, error){parquetShard, tarShard} {
		file, err := shard(64, 5000)
		if err != nil {
			t.Fatal(err)
		}
		s, err := newStore(t.Context(), t.TempDir(), file, 1, 128)
		if err != nil {
			t.Fatal(err)
		}
		defer s.close()
		results, err := s.measureShares(t.Context(), pipe.Config{Order: "streaming", BatchSize: 2, Workers: 2, Prefetch: 4}, machines...)
		if err != nil || len(results) < 4*len(machines) {
			t.Fatalf("measureShares = %v, %v; want at least %d results", results, err, 4*len(machines))
		}
		for _, r := range results {
			if r.Value > r.Target || r.Value == 0 && r.Target > 0 {
				t.Errorf("%s: %.2f %% of all bytes, the target is %.2f %%", r.Label, r.Value, r.Target)
			}
		}
	}
}
