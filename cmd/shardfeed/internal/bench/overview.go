package bench

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// The overview is the table of "bench --overview". It follows a batch through the five stages, and compares each stage
// with its peers. This file selects the benchmarks, and overview_report.go presents their results.

// overviewTime is the default for --time. It is longer than usual, because the peers' repetitions are slow.
const overviewTime = 4 * time.Second

// applyOverviewFlag sets the defaults that --overview implies. It returns an error if another flag conflicts with it.
func (o *options) applyOverviewFlag(f *pflag.FlagSet) error {
	if !o.overview {
		return nil
	}
	conflicting := []string{"workload", "measure", "long", "against", "recipes"}
	if i := slices.IndexFunc(conflicting, f.Changed); i >= 0 {
		return fmt.Errorf("--%s cannot be combined with --overview", conflicting[i])
	}
	if !f.Changed("time") {
		o.Time = overviewTime
	}
	if o.Peers == nil && o.fileToPlot == "" {
		return f.Set("peers", "all")
	}
	return nil
}

// overviewConfigs returns the benchmark runs that produce the overview's results. They inherit the settings of base.
func overviewConfigs(base suite.Config) []suite.Config {
	configFor := func(workloads []string, measures ...string) suite.Config {
		c := base
		c.Workloads, c.Measures = workloads, measures
		return c
	}
	sampler := configFor(nil, "reshuffle/first", "reshuffle/epoch", "reshuffle/memory")
	sampler.Long = true // adds 100 million samples
	batch := configFor(nil, "reshuffle/batches")
	loader := configFor([]string{"jpeg", "image", "tokens"}, "load/loader")
	pinned := configFor([]string{"image", "tokens"}, "wait")
	pinned.Peers = nil // no peer runs on the simulated device
	trainer := configFor(nil, "allreduce", "ddp")
	return []suite.Config{sampler, batch, loader, pinned, trainer}
}

// An overviewRow describes one row of the overview's table, which is also one panel of its chart.
type overviewRow struct {
	stage, title      string
	measure, workload string // as in suite.Result
	peer              string // the peer to compare with, or "" for the fastest
}

// bestRankCount is the workload of the row that compares each system's best DDP result, with one rank or two.
const bestRankCount = "mnist, 1 or 2 ranks"

var overviewRows = []overviewRow{
	{"sampler", "A rank's epoch, 1M samples", "reshuffle/epoch", "1000000 samples", ""},
	{"sampler", "A rank's epoch, 100M samples", "reshuffle/epoch", "100000000 samples", ""},
	{"batch", "Shuffling and batching, 1M samples", "reshuffle/batches", "1000000 samples", ""},
	{"loader", "JPEG images", "load/loader", "jpeg", "torch"},
	{"loader", "JPEG images", "load/loader", "jpeg", ""},
	{"loader", "Decoded images", "load/loader", "image", ""},
	{"loader", "Rows of 2,048 tokens", "load/loader", "tokens", ""},
	{"trainer", "All-reduce of 64 MiB", "allreduce", "2 processes, 64 MiB", "gloo"},
	{"trainer", "All-reduce of 64 MiB", "allreduce", "2 processes, 64 MiB", "openmpi"},
	{"trainer", "All-reduce of 1 KiB", "allreduce", "2 processes, 1 KiB", ""},
	{"trainer", "DDP, an MLP on 1 CPU rank", "ddp", "mnist, 1 rank", ""},
	{"trainer", "DDP, an MLP on 2 CPU ranks", "ddp", "mnist, 2 ranks", ""},
	{"trainer", "DDP, each system's best of 1 and 2 ranks", "ddp", bestRankCount, ""},
}

// An overviewNote is a sentence below the table. It gives the results of two workloads for which a ratio would
// mislead.
type overviewNote struct {
	subject   string // names the benchmark if it was not measured
	measure   string
	workloads [2]string
	format    string // takes shardfeed's two values, and then the baseline's two values
}

var overviewNotes = []overviewNote{
	{
		"The time to an epoch's first index", "reshuffle/first", [2]string{"1000000 samples", "100000000 samples"},
		"The time to an epoch's first index is constant in shardfeed (%s for 1M samples, %s for 100M), " +
			"and grows with the dataset in PyTorch (%s and %s).",
	},
	{
		"The sampler's memory", "reshuffle/memory", [2]string{"1000000 samples", "100000000 samples"},
		"The sampler's heap allocations are constant in shardfeed (%s for 1M samples, %s for 100M), " +
			"while PyTorch's peak resident memory, which is a different measure, grows with the dataset (by %s and %s).",
	},
	{
		"The feeder", "wait", [2]string{"image", "tokens"},
		"With the feeder of package `pinned`, a simulated device is %s on images and %s on tokens, " +
			"against %s and %s if it reuses one batch and loads nothing.",
	},
}
