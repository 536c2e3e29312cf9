// Command stress checks how shardfeed copes with large, remote and long jobs. It is for shardfeed's developers:
//
//	go run ./bench/stress [flags] MEASURE...
//
// Without arguments, it lists the measures and the flags. It prints each result with its target, and fails if a
// result misses its target.
//
// The measures of remote data read from a loopback HTTP server into an empty cache, and count the bytes that the server
// sends. The server keeps one file in memory, and serves it as any number of distinct shards (shares_store.go). Every
// row that a rank gets is checked for its shard, its position and its checksum (shares_rows.go).
//
// Measures that need fresh processes start this program again, and pass it a task (task.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/internal/measuring/child"
)

// config holds the settings of the measures.
type config struct {
	Dir     string        // parent of the temporary directories
	Seed    uint64        // seed of the sample order
	Order   string        // sampling order for remote/ and soak; "" means streaming:auto
	Python  string        // interpreter for soak and growth; "" means python3
	Program []string      // command that starts this program
	Time    time.Duration // duration of soak; 0 means 30 minutes
	Only    string        // text that the names of growth's cases must contain
	Runs    int           // number of times that growth reads each table
}

type measure struct {
	name, description string
	run               func(ctx context.Context, c config, report func(...result)) error
}

var measures = []measure{
	{"shares", "the fraction of 1,024 indexed 2 MB shards that each of 6 to 256 machines downloads", measureShares},
	{"many-shards", "the time to the first batch on one of 1,000 ranks, for 100,000 indexed shards", measureManyShards},
	{"remote/start", "the bytes that one of 8 ranks downloads before its first batch, from 1,024 shards of 128 MiB", measureRemoteStart},
	{"remote/epoch", "the fraction of 1,024 shards of 2 MiB that one machine downloads per epoch", measureRemoteEpoch},
	{"remote/sources", "the time to the first batch, idle CPU usage and downloads of 8 processes that mix 100 sources", measureRemoteSources},
	{"soak", "memory, file descriptor and cache usage over 30 minutes of training with validation, forks and kills", measureSoak},
	{"growth", "the cost of ten times as many rows, columns, keys or files in JSON Lines, CSV and Parquet", measureGrowth},
}

// A result is a measured value.
type result struct {
	Label     string
	Value     float64
	Target    float64 // the highest acceptable Value, if HasTarget is set
	HasTarget bool
	Unit      string
}

func resultWithTarget(label string, value, target float64, unit string) result {
	return result{Label: label, Value: value, Target: target, HasTarget: true, Unit: unit}
}

func (r result) missesTarget() bool { return r.HasTarget && r.Value > r.Target }

func (r result) String() string {
	text := fmt.Sprintf("%s: %.4g %s", r.Label, r.Value, r.Unit)
	if r.HasTarget {
		text += fmt.Sprintf(", needed: at most %.4g", r.Target)
	}
	if r.missesTarget() {
		text += ", missed"
	}
	return text
}

func main() {
	var c config
	flag.StringVar(&c.Dir, "dir", os.TempDir(), "directory for temporary files, which take up to 5 GB")
	flag.Uint64Var(&c.Seed, "seed", 1, "random seed for the sampling order")
	flag.StringVar(&c.Order, "order", "", "sampling order for remote/ and soak (default streaming:auto)")
	flag.StringVar(&c.Python, "python", "", "Python interpreter with shardfeed for soak, and with pyarrow for growth (default python3)")
	flag.DurationVar(&c.Time, "time", 0, "duration of soak (default 30m)")
	flag.StringVar(&c.Only, "only", "", "run only the cases of growth whose name contains this text, such as csv/ or /keys")
	flag.IntVar(&c.Runs, "runs", 5, "number of times that growth reads each table; the lowest cost is reported")
	flag.Usage = printUsage
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	self, err := os.Executable()
	c.Program = []string{self}
	if child.HasTask() {
		err = runTask(ctx)
	} else if flag.NArg() == 0 {
		printUsage()
	} else if err == nil {
		err = c.run(ctx, os.Stdout, flag.Args())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "stress:", err)
		os.Exit(1)
	}
}

func printUsage() {
	fmt.Fprintln(os.Stderr, "usage: stress [flags] MEASURE...")
	for _, m := range measures {
		fmt.Fprintf(os.Stderr, "  %-15s %s\n", m.name, m.description)
	}
	flag.PrintDefaults()
}

// run runs the named measures, and prints their results to out. It returns an error if any result misses its target.
func (c config) run(ctx context.Context, out io.Writer, names []string) (missed error) {
	for _, name := range names {
		i := slices.IndexFunc(measures, func(m measure) bool { return m.name == name })
		if i < 0 {
			return fmt.Errorf("unknown measure %q; run the program without arguments to list them", name)
		}
		err := measures[i].run(ctx, c, func(results ...result) {
			for _, r := range results {
				fmt.Fprintf(out, "%s, %v\n", name, r)
				if r.missesTarget() {
					missed = errors.New("at least one result missed its target")
				}
			}
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return missed
}
