// Package sample implements the sample command, which prints a sampling order and measures how well it mixes the
// shards.
package sample

import (
	"bufio"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/engine/ordername"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// A Go program cannot recover from running out of memory, so input sizes are limited. These limits allow 64 GiB for
// the permutation of --order torch, and 1 GiB for per-shard slices.
const (
	maxTorchSamples int64 = 1 << 33
	maxShards             = 1 << 24
)

// options holds the flags of the sample command.
type options struct {
	sampler     sampler.Distributed
	epoch       int
	order, tail string
	lanes       int
	n, shards   int
	data        string
	skip, limit int
	report      bool
	where       string
	when        int
	json        bool
	rows        []int // row count of each shard
	units       []int // row count of each group of shards that is fetched together; see shards.Table.Units
	cmd         *cobra.Command
}

// Command returns the sample command.
func Command() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "sample --n N|--data DIR",
		Short: "Print the order in which a rank visits samples",
		Long: `Print the indices of the samples that a rank visits in an epoch, in order, one
per line. This includes the padding that gives all ranks the same sample count.

The sampling orders are:
  shuffled        a full shuffle that changes every epoch
  interleaved     shuffles within a few shards at a time, for large datasets
  streaming:auto  each machine reads only its share of the shards
  streaming       like streaming:auto, with up to --lanes lanes (default 1024)
  torch           the same order as PyTorch's DistributedSampler
  sequential      the order in which the samples are stored

The order is computed on demand, so --skip is instant except with --order torch.

--where STEP:ROW prints the sample in row ROW of the rank's batch at step STEP.
--when SAMPLE does the reverse lookup across all ranks. Both count from 0, and
require --global to be the global batch size of your training run.

--report shows how well the order mixes the shards and how many shards a rank
reads, compared with the other orders.`,
		Example: `  shardfeed sample --n 10
  shardfeed sample --n 60000 --world 4 --rank 1 --epoch 3 --limit 5
  shardfeed sample --n 1000000000 --world 8 --rank 3 --skip 100000000 --limit 5
  shardfeed sample --n 10000 --world 3 --rank 2 --order torch --tail uneven
  shardfeed sample --data data/train --global 128 --where 340:17
  shardfeed sample --data data/train --global 128 --world 4 --when 4711
  shardfeed sample --n 4000000 --shards 1000 --order lanes --lanes 64 --report`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.cmd = cmd
			if err := o.prepare(); err != nil {
				return err
			}
			switch {
			case o.report:
				return o.printReport()
			case o.where != "":
				return o.printWhere()
			case o.isSet("when"):
				return o.printWhen()
			}
			return printSamples(o.sampler.Epoch(o.epoch, o.skip), o.limit)
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.n, "n", 0, "number of samples")
	f.IntVar(&o.shards, "shards", 1, "number of equally sized shards to divide the --n samples into")
	f.StringVar(&o.data, "data", "", "dataset to use instead of --n")
	f.IntVar(&o.sampler.World, "world", 1, "number of ranks")
	f.IntVar(&o.sampler.Rank, "rank", 0, "rank, starting at 0")
	f.Uint64Var(&o.sampler.Seed, "seed", 0, "random seed for the sampling order")
	f.IntVar(&o.epoch, "epoch", 0, "epoch, starting at 0")
	f.StringVar(&o.order, "order", "keyed", "sampling order: shuffled (or keyed), interleaved (or lanes), streaming, "+
		"streaming:auto, torch or sequential")
	f.IntVar(&o.lanes, "lanes", 0, input.LanesUsage)
	f.StringVar(&o.tail, "tail", "pad", "what to do if the samples do not divide evenly among the ranks: "+
		"pad (repeat samples), drop (omit the remainder) or uneven (some ranks get one more)")
	f.IntVar(&o.sampler.Global, "global", 0, "global batch size (0 means 128 with --report, otherwise one sample per rank)")
	f.IntVar(&o.skip, "skip", 0, "skip this many of the rank's samples")
	f.IntVar(&o.limit, "limit", -1, "print at most this many samples (-1 means all)")
	f.BoolVar(&o.report, "report", false, "show how well the order mixes the shards")
	f.StringVar(&o.where, "where", "", "print the sample that the rank visits at STEP:ROW")
	f.IntVar(&o.when, "when", 0, "print the step, rank and row in which this sample is visited")
	f.BoolVar(&o.json, "json", false, "print the result of --report, --where or --when as JSON")
	cmd.MarkFlagsOneRequired("n", "data")
	cmd.MarkFlagsMutuallyExclusive("n", "data")
	cmd.MarkFlagsMutuallyExclusive("shards", "data")
	cmd.MarkFlagsMutuallyExclusive("report", "where", "when")
	return cmd
}

// isSet reports whether the named flag was set on the command line.
func (o *options) isSet(flag string) bool { return o.cmd.Flags().Changed(flag) }

// prepare validates the options and constructs the sampling order.
func (o *options) prepare() (err error) {
	isQuery := o.report || o.where != "" || o.isSet("when")
	switch {
	case o.n < 0:
		return cli.Usagef("invalid --n %d: the number of samples must not be negative", o.n)
	case o.shards < 1:
		return cli.Usagef("invalid --shards %d: must be at least 1", o.shards)
	case o.sampler.World < 1:
		return cli.Usagef("invalid --world %d: the number of ranks must be at least 1", o.sampler.World)
	case o.epoch < 0, o.skip < 0:
		return cli.Usagef("--epoch and --skip must not be negative, but got %d and %d", o.epoch, o.skip)
	case o.limit < -1:
		return cli.Usagef("invalid --limit %d: must be at least 0, or -1 for no limit", o.limit)
	case isQuery && (o.isSet("skip") || o.isSet("limit")):
		return cli.Usagef("--skip and --limit cannot be combined with --report, --where or --when")
	case o.json && !isQuery:
		return cli.Usagef("--json requires --report, --where or --when")
	case o.order == "lanes" && o.data == "" && !o.isSet("shards"):
		return cli.Usagef("--order lanes requires shard sizes; " +
			"pass --data DIR, or --shards N to simulate N shards of equal size")
	case o.order == "interleaved" && o.data == "" && !o.isSet("shards"):
		cli.Logf("--order interleaved depends on shard sizes, and assumes a single shard; " +
			"pass --data DIR, or --shards N to simulate N shards of equal size")
	}
	if err := o.countRows(); err != nil {
		return err
	}
	if o.order == "torch" && int64(o.n) > maxTorchSamples {
		return cli.Usagef("--order torch would require %d GiB of memory to shuffle %d samples; "+
			"use --order keyed, which does not store the permutation", o.n>>27, o.n)
	}
	if o.report && o.sampler.Global == 0 {
		o.sampler.Global = max(128, o.sampler.World)
	} else if o.sampler.Global == 0 && strings.HasPrefix(o.order, "streaming") {
		o.sampler.Global = o.sampler.World
	}
	if o.order == engine.StreamingAuto && o.data != "" && o.lanes == 0 {
		if o.sampler.Order, err = o.resolveAutoOrder(); err != nil {
			return err
		}
	} else if o.sampler.Order, err = ordername.Parse(o.order, o.rowCountsFor(o.order), max(1, o.sampler.Global), o.lanes); err != nil {
		return cli.Usage(err)
	}
	if o.sampler.Tail, err = sampler.ParseTail(o.tail); err != nil {
		return cli.Usage(err)
	}
	return cli.Usage(o.sampler.Validate())
}

// resolveAutoOrder opens a pipeline on the dataset and returns the sampling order that it selects for
// "streaming:auto".
func (o *options) resolveAutoOrder() (sampler.Order, error) {
	cfg := engine.Config{Order: o.order, GlobalBatch: o.sampler.Global, World: o.sampler.World}
	cfg.Nulls = true
	p, err := engine.Open(o.cmd.Context(), o.data, cfg)
	if err != nil {
		return nil, err
	}
	return p.Sampler().Order, p.Close()
}

// countRows sets the row counts o.rows and o.units. With --data, it reads them and the total o.n from the dataset.
// Otherwise it divides o.n evenly among the simulated shards.
func (o *options) countRows() error {
	if o.data == "" {
		if o.shards > maxShards {
			return cli.Usagef("invalid --shards %d: must be at most %d", o.shards, maxShards)
		}
		o.rows = make([]int, o.shards)
		for i := range o.rows {
			o.rows[i] = sampler.PerRank(o.n, o.shards, i)
		}
		o.units = o.rows
		return nil
	}
	set, err := input.New(o.cmd).Open(o.cmd.Context(), o.data, storage.Options{Nulls: true})
	if err != nil {
		return err
	}
	o.n = set.Len()
	o.rows = set.Rows()
	o.units = set.Units()
	return set.Close()
}

// rowCountsFor returns the row counts that a pipeline would use to construct the named sampling order. Streaming
// orders use one count per group of shards fetched together; other orders use one per shard.
func (o *options) rowCountsFor(order string) []int {
	if strings.HasPrefix(order, "streaming") {
		return o.units
	}
	return o.rows
}

func (o *options) printReport() error {
	if o.n < o.sampler.Global {
		return cli.Usagef("the dataset is too small for --report: it has %s, "+
			"but the global batch size (--global) is %d", cli.Count(o.n, "sample"), o.sampler.Global)
	}
	bar := cli.ProgressBar{Format: "%d / %d samples"}
	q := measureQuality(o.sampler, o.epoch, o.rows, bar.Set)
	for _, name := range []string{"shuffled", "interleaved", "streaming", "sequential"} {
		d, other := o.sampler, q
		d.Order, _ = ordername.Parse(name, o.rowCountsFor(name), d.Global, 0) // cannot fail for these names
		if d.Order.String() != q.Order {
			other = measureQuality(d, o.epoch, o.rows, bar.Set)
		}
		q.Orders = append(q.Orders, orderSummary{name, other.ShardsPerBatch.Mean, other.ShardsPerRankBatch, other.PeakOpenShards, other.FractionFetched})
	}
	bar.Clear()
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(q)
	}
	return q.print(os.Stdout)
}

// visit records where a sample occurs in an epoch. It is the JSON output of --where and --when.
type visit struct {
	Sample int `json:"sample"`
	Epoch  int `json:"epoch"`
	sampler.Visit
}

func (o *options) printWhere() error {
	stepText, rowText, _ := strings.Cut(o.where, ":")
	step, stepErr := strconv.Atoi(stepText)
	row, rowErr := strconv.Atoi(rowText)
	isValidStep := stepErr == nil && step >= 0
	isValidRow := rowErr == nil && row >= 0
	if !isValidStep || !isValidRow {
		return cli.Usagef("invalid --where %q: expected STEP:ROW with zero-based indices, such as 340:17", o.where)
	}
	sample, err := o.sampler.SampleAt(o.epoch, step, row)
	if err != nil {
		if o.sampler.Global == 0 {
			err = fmt.Errorf("invalid --where: %w; set the batch size with --global (the default is one sample per rank)", err)
		}
		return cli.Usage(err)
	}
	if o.json {
		return json.NewEncoder(os.Stdout).Encode(visit{sample, o.epoch, sampler.Visit{Step: step, Rank: o.sampler.Rank, Row: row}})
	}
	_, err = fmt.Println(sample)
	return err
}

func (o *options) printWhen() error {
	if o.when < 0 || o.when >= o.n {
		return cli.Usagef("--when index %d is out of range for a dataset with %s", o.when, cli.Count(o.n, "sample"))
	}
	visits := o.sampler.Visits(o.epoch, o.when)
	if visits == nil && !o.json {
		_, err := fmt.Printf("not visited in epoch %d because --tail drop skips the last samples\n", o.epoch)
		return err
	}
	for i, v := range visits {
		if o.json {
			if err := json.NewEncoder(os.Stdout).Encode(visit{o.when, o.epoch, v}); err != nil {
				return err
			}
			continue
		}
		suffix := ""
		if i > 0 {
			suffix = ", as padding"
		}
		if _, err := fmt.Printf("step %d, rank %d, row %d%s\n", v.Step, v.Rank, v.Row, suffix); err != nil {
			return err
		}
	}
	return nil
}

// printSamples prints up to limit sample indices, one per line, or all of them if limit is negative. A broken pipe is
// not an error, so the output can be piped to a command such as head.
func printSamples(samples iter.Seq[int], limit int) error {
	if limit == 0 {
		return nil
	}
	signal.Ignore(syscall.SIGPIPE) // so that Write returns an error
	out := bufio.NewWriterSize(os.Stdout, 64<<10)
	var line []byte
	for s := range samples {
		line = append(strconv.AppendInt(line[:0], int64(s), 10), '\n')
		if _, err := out.Write(line); err != nil {
			break // Flush returns the same error
		}
		limit--
		if limit == 0 {
			break
		}
	}
	if err := out.Flush(); !fault.Is(err, syscall.EPIPE) {
		return err
	}
	return nil
}
