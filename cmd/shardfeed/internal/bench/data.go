package bench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/input"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/engine/ordername"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// dataOptions holds the flags of "bench --data", which benchmarks the user's dataset.
type dataOptions struct {
	path     string
	input    *input.Flags
	cfg      pipeline.Config
	lanes    int
	stepTime time.Duration
	flags    *pflag.FlagSet // the flags that are specific to this mode
}

func (d *dataOptions) addFlags(cmd *cobra.Command) {
	f := cli.NewFlagSet()
	f.StringVar(&d.path, "data", "", "dataset to measure: a file, directory, glob pattern or URL")
	cli.StartGroup(f, "data", "Your own data")
	f.DurationVar(&d.stepTime, "step-time", 0, "duration of a training step, such as 50ms; used to estimate accelerator utilization "+
		"and the cores that loading needs")
	f.IntVar(&d.cfg.BatchSize, "batch-size", 64, "number of samples per batch")
	f.IntVar(&d.cfg.Workers, "workers", 0, "number of batches to read concurrently in the first setting tested (0 means one per core)")
	f.IntVar(&d.cfg.Prefetch, "prefetch", 0, "number of batches to prefetch in the first setting tested (0 means two per "+
		"worker, or up to 32 small batches)")
	f.StringVar(&d.cfg.Order, "order", "shuffled", "sampling order: shuffled (or keyed), interleaved (or lanes), "+
		"streaming:auto, streaming, torch or sequential")
	f.IntVar(&d.lanes, "lanes", 0, input.LanesUsage)
	f.IntVar(&d.cfg.Images.Height, "image-size", 0, "resize images to this height and width (default: no resizing)")
	cli.OneOfVar(f, &d.cfg.Images.Crop, "image-crop", "with --image-size, how to crop images", []string{"center", "random", "whole", "none"})
	f.BoolVar(&d.cfg.Images.Flip, "image-flip", false, "flip half of the images horizontally")
	d.input = input.New(cmd)
	f.StringSliceVar(&d.input.Columns, "columns", nil, "names of the columns to read (default all)")
	d.input.Define(f)
	cmd.Flags().AddFlagSet(f)
	d.flags = f
}

// validate returns an error if a dataset flag has an invalid value, or if a flag would have no effect in the selected
// mode.
func (d *dataOptions) validate(f *pflag.FlagSet) (err error) {
	isDataMode := f.Changed("data")
	f.Visit(func(flag *pflag.Flag) {
		isDataFlag := d.flags.Lookup(flag.Name) != nil
		isCommonFlag := slices.Contains([]string{"time", "seed", "json", "plot", "against", "again"}, flag.Name)
		if isDataFlag && !isDataMode {
			err = fmt.Errorf("--%s requires --data", flag.Name)
		}
		if isDataMode && !isDataFlag && !isCommonFlag {
			err = fmt.Errorf("--%s cannot be combined with --data", flag.Name)
		}
	})
	switch {
	case err != nil, !isDataMode:
		return err
	case d.path == "":
		return errors.New("--data must not be empty; specify a file, directory, glob pattern or URL")
	case d.cfg.BatchSize < 1:
		return fmt.Errorf("invalid --batch-size %d: must be at least 1", d.cfg.BatchSize)
	case d.cfg.Workers < 0, d.cfg.Prefetch < 0:
		return fmt.Errorf("--workers and --prefetch must not be negative, but got %d and %d", d.cfg.Workers, d.cfg.Prefetch)
	case d.stepTime < 0:
		return fmt.Errorf("invalid --step-time %v: must not be negative", d.stepTime)
	case d.cfg.Images.Height < 0:
		return fmt.Errorf("invalid --image-size %d: must not be negative", d.cfg.Images.Height)
	case f.Changed("image-crop") && d.cfg.Images.Height == 0:
		return errors.New("--image-crop requires --image-size")
	}
	if d.cfg.Order == "streaming:auto" && d.lanes == 0 { // the pipeline chooses the number of lanes
		return nil
	}
	_, err = ordername.Parse(d.cfg.Order, nil, 1, d.lanes)
	if err != nil {
		return fmt.Errorf("invalid --order %q: %w", d.cfg.Order, err)
	}
	return nil
}

// runData benchmarks the dataset specified by --data, then prints and optionally plots the results. If the benchmark
// fails partway through, the partial results are still printed.
func (o *options) runData(cmd *cobra.Command) error {
	err := o.prepare()
	if err != nil {
		return cli.Usage(err)
	}
	d := &o.data
	cfg := d.cfg
	cfg.Seed = o.Seed
	cfg.Images.Width = cfg.Images.Height
	if d.lanes > 0 {
		cfg.Order = fmt.Sprintf("%s:%d", cfg.Order, d.lanes)
	}
	reading := d.input.Options
	clearLine := cli.ShowProgress(cmd, &reading)
	cfg.Options = mirror.To[shards.Options](reading)
	opts := bench.Options{StepTime: d.stepTime}
	opts.Progress = func(doing string) {
		clearLine()
		cli.Logf("%s", doing)
	}
	if cmd.Flags().Changed("time") {
		opts.Time = o.Time
	}
	report, err := bench.Measure(cmd.Context(), pipeline.Files(d.path, shards.Options{}).Open, cfg, opts)
	if slices.Contains(d.input.Splits(d.path, err), "train") {
		opts.Progress("measuring the train split; use --split to choose another")
		cfg.Split = "train"
		report, err = bench.Measure(cmd.Context(), pipeline.Files(d.path, shards.Options{}).Open, cfg, opts)
	}
	clearLine()
	if _, bad := errors.AsType[*batch.SampleError](err); bad && cfg.SkipBad == 0 && !fault.IsTransient(err) {
		err = fmt.Errorf("%w (set --skip-bad to skip bad rows)", err)
	}
	if report.FirstBatch == 0 {
		return err
	}

	result := newDataResult(cmd, redact.Path(d.path), cfg.BatchSize, d.stepTime, report)
	err = errors.Join(err, result.write(os.Stdout, o.json))
	if o.plotDir != "" {
		err = errors.Join(err, result.draw(o.plotDir))
	}
	if err != nil || o.baselineFile == "" {
		return err
	}
	speed, err := result.steadyThroughput()
	if err != nil {
		return fmt.Errorf("--against: %w", err)
	}
	if !slices.ContainsFunc(o.baseline, sameBenchmark(speed)) {
		return fmt.Errorf("--against file %s has no results for %s; "+
			"use the same --data, --batch-size and --step-time as in the earlier run", o.baselineFile, speed.Workload)
	}
	return o.checkRegressions(cmd.Context(), []suite.Result{speed})
}
