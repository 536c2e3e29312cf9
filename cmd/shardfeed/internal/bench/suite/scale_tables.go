package suite

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/shards"
)

// Growth configures the "growth" measure, which reads tables of two sizes. Each case produces
// two results: the CPU time in s, and then the peak memory in MB.
type Growth struct {
	Only   string // selects the cases whose name contains this text, such as csv/ or /keys
	Runs   int    // number of times to read each table, keeping the lowest cost; 0 means 5
	Python string // interpreter with pyarrow, used to write the Parquet files; "" means python3
}

var growthCases = []struct {
	name         string
	small, large tableSize
}{
	{"rows", tableSize{100_000, 8, 0, 1}, tableSize{1_000_000, 8, 0, 1}},
	{"columns", tableSize{200, 900, 0, 1}, tableSize{200, 9000, 0, 1}},
	{"keys", tableSize{20_000, 1, 20_000, 1}, tableSize{200_000, 1, 200_000, 1}},
	{"files", tableSize{100, 8, 0, 300}, tableSize{100, 8, 0, 3000}},
}

func measureGrowth(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	for _, format := range []string{"jsonl", "csv", "parquet"} {
		for _, sizes := range growthCases {
			name := format + "/" + sizes.name
			if c.Program == nil || !strings.Contains(name, c.Growth.Only) {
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
			err = reportResults(compare,
				Result{Workload: name, Measure: "growth", Against: "a tenth of it", Value: large.cpu, AgainstValue: small.cpu, Unit: "s"},
				Result{Workload: name, Measure: "growth", Against: "a tenth of it", Value: large.megabytes, AgainstValue: small.megabytes, Unit: "MB"})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// measureTableRead generates a table with the given format and size, and reads it repeatedly with an empty cache. It
// returns the lowest CPU time and the lowest peak memory usage of those runs.
func (c Config) measureTableRead(ctx context.Context, format string, size tableSize) (lowest usage, err error) {
	dir, err := tempDir(c.Dir, "growth-")
	if err != nil {
		return lowest, err
	}
	defer os.RemoveAll(dir)
	data, err := tempDir(dir, "data")
	if err == nil {
		err = size.write(ctx, data, format, cmp.Or(c.Growth.Python, "python3"))
	}
	if err != nil {
		return lowest, err
	}
	lowest = usage{cpu: math.Inf(1), megabytes: math.Inf(1)}
	for i := range max(1, cmp.Or(c.Growth.Runs, 5)) {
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
