package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards"
)

// maxGrowth is the factor by which CPU time and peak memory may grow when a table grows tenfold.
const maxGrowth = 12

var growthCases = []struct {
	name         string
	small, large tableSize
}{
	{"rows", tableSize{100_000, 8, 0, 1}, tableSize{1_000_000, 8, 0, 1}},
	{"columns", tableSize{200, 900, 0, 1}, tableSize{200, 9000, 0, 1}},
	{"keys", tableSize{20_000, 1, 20_000, 1}, tableSize{200_000, 1, 200_000, 1}},
	{"files", tableSize{100, 8, 0, 300}, tableSize{100, 8, 0, 3000}},
}

// measureGrowth reads tables of two sizes, each in a new process with an empty cache. For each case, it reports the
// CPU time and the peak memory of the large table, with maxGrowth times those of the small table as the targets.
func measureGrowth(ctx context.Context, c config, report func(...result)) error {
	numCases := 0
	for _, format := range []string{"jsonl", "csv", "parquet"} {
		for _, sizes := range growthCases {
			name := format + "/" + sizes.name
			if !strings.Contains(name, c.Only) {
				continue
			}
			var large usage
			small, err := c.measureTableRead(ctx, format, sizes.small)
			if err == nil {
				large, err = c.measureTableRead(ctx, format, sizes.large)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			report(resultWithTarget(name, large.cpu, maxGrowth*small.cpu, "s"),
				resultWithTarget(name, large.megabytes, maxGrowth*small.megabytes, "MB"))
			numCases++
		}
	}
	if numCases == 0 {
		return fmt.Errorf("the name of no case contains %q; check the -only flag", c.Only)
	}
	return nil
}

// measureTableRead generates a table with the given format and size, and reads it repeatedly with an empty cache. It
// returns the lowest CPU time and the lowest peak memory usage of those runs.
func (c config) measureTableRead(ctx context.Context, format string, size tableSize) (lowest usage, err error) {
	dir, err := tempDir(c.Dir, "growth-")
	if err != nil {
		return lowest, err
	}
	defer os.RemoveAll(dir)
	data, err := tempDir(dir, "data")
	if err == nil {
		err = size.write(ctx, data, format, cmp.Or(c.Python, "python3"))
	}
	if err != nil {
		return lowest, err
	}
	lowest = usage{cpu: math.Inf(1), megabytes: math.Inf(1)}
	for i := range max(1, c.Runs) {
		u, err := c.runChild(ctx, task{Table: &readTableTask{data, filepath.Join(dir, fmt.Sprint("cache", i)), size}})
		if err != nil {
			return lowest, err
		}
		lowest = usage{cpu: min(lowest.cpu, u.cpu), megabytes: min(lowest.megabytes, u.megabytes)}
	}
	return lowest, nil
}

// A readTableTask tells a subprocess to read all rows of a generated table.
type readTableTask struct {
	Data, Cache string
	tableSize
}

func (t *readTableTask) run(ctx context.Context) error {
	table, err := shards.Open(t.Data, shards.Options{Cache: t.Cache})
	if err != nil {
		return err
	}
	defer table.Close()
	if table.Len() != t.Rows*t.Files || len(table.Columns()) != t.Columns+min(t.Keys, 1) {
		return fmt.Errorf("the benchmark dataset has %d rows and %d columns, but should have %d rows and %d columns",
			table.Len(), len(table.Columns()), t.Rows*t.Files, t.Columns+min(t.Keys, 1))
	}
	samples := make([]int, 100)
	for first := 0; first < table.Len(); first += len(samples) {
		for i := range samples {
			samples[i] = first + i
		}
		b, err := table.Read(ctx, batch.Step{Samples: samples})
		if err != nil {
			return err
		}
		b.Release()
	}
	reportToParent()
	return nil
}
