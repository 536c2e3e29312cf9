// Package bench implements the bench command. The command measures one of three things: the individual stages of
// loading and training, recipes (complete Python programs, with --recipes), or the user's dataset (with --data). A
// peer is another library that shardfeed is compared with.
//
// This package handles the flags, tables and charts. The benchmarks themselves are in the module's top-level bench
// directory.
package bench

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// options holds the flags of the bench command.
type options struct {
	suite.Config
	json         bool
	baselineFile string // path of the baseline results file
	plotDir      string // output directory for charts
	fileToPlot   string // results file to plot instead of running benchmarks
	overview     bool
	list         bool
	clean        bool
	isRank       bool   // whether a distributed benchmark started this process as one of its ranks
	servesGPU    bool   // whether a GPU recipe started this process; see serveGPURequests
	rerunTarget  string // benchmark to rerun to confirm a regression; see rerunSelector
	recipes      recipeOptions
	data         dataOptions

	baseline []suite.Result // results loaded from the --against file
}

// Command returns the bench command.
func Command() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the speed of loading and training",
		Long: `Measure how fast your dataset loads, or benchmark shardfeed itself.

With --data, bench measures your dataset. It reports the time to the first
batch, the throughput with several worker and prefetch settings, and the
bottleneck. --time limits the whole run (default 50s). You can also use --json,
--against, --plot and --seed. If the dataset has splits, bench measures the
train split unless you set --split.

Without --data, bench measures each stage of loading and training on generated
data, and compares it with a reference on the same machine. For example, copying
rows is compared with memcpy, and training is compared with running the same
steps on a fixed batch. A ratio above 1 means better than the reference. Ratios
depend less on the machine than absolute values do. The first run writes the
data to the user's cache directory, or to --dir. Every byte of an epoch is
verified before its speed is measured.

Both values are printed instead of a ratio above 1,000, which usually compares
a constant cost with one that grows with the dataset. The same applies to heap
allocations and a peer's resident memory, which are different measures.

With --overview, bench compares the sampler, batch, loader, pinned and trainer
stages with PyTorch and other libraries, and prints a Markdown report. Install
the libraries first by running bench/peers/setup in a clone of shardfeed. The
run takes about 11 minutes and 6 GB of memory, and --time defaults to 4s.

With --against, the exit status is 1 if a result is significantly worse than in
earlier runs. A possible regression is measured up to five more times, in new
processes. To detect changes below 40%, append three or more runs to the file.

With --recipes, bench compares shardfeed with other loaders in complete Python
programs, and prints Markdown tables. Install the other loaders first by running
bench/peers/setup in a clone of shardfeed. In this mode, --list, --clean,
--json, --plot and --draw apply to the recipes, and --time defaults to 1s.

--recipes=gpu compares training on a GPU with PyTorch, and is skipped without a
GPU. Run it in the root of a clone, and set --python to an interpreter that has
shardfeed, psutil, torchvision and a CUDA build of PyTorch.`,
		Example: `  shardfeed bench --data photos --image-size 224 --step-time 50ms
  shardfeed bench --overview --plot pictures
  shardfeed bench --list
  shardfeed bench --workload image --measure load
  shardfeed bench --json >today.jsonl
  shardfeed bench --against today.jsonl --plot pictures
  shardfeed bench --draw today.jsonl --plot pictures
  shardfeed bench --recipes --plot pictures
  shardfeed bench --recipes=gpu --python python3`,
		Annotations: map[string]string{ // see cli.TranslateMessage
			"Config.Images": "the image flags",
			"Images.Height": "--image-size",
			"Images.Crop":   "--image-crop",
			"Images.Flip":   "--image-flip",
		},
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.Workloads, "workload", nil, "only measure these workloads (see --list)")
	f.StringSliceVar(&o.Measures, "measure", nil, "only run these benchmarks (see --list); load selects all that start with load/")
	f.DurationVar(&o.Time, "time", 600*time.Millisecond, "how long to measure each value")
	f.BoolVar(&o.Long, "long", false, "run the reshuffle and order benchmarks with larger sizes too, which takes several minutes")
	f.Uint64Var(&o.Seed, "seed", 1, "random seed for the generated data and the sampling order")
	cli.OutputVar(f, &o.Dir, "dir", "directory for the data (default shardfeed/bench in the user's cache directory)")
	addPeersFlag(f, &o.Config)
	f.BoolVar(&o.overview, "overview", false, "compare each of the five stages with other libraries, in one table")
	o.recipes.addFlags(f)
	f.BoolVar(&o.json, "json", false, "print a JSON object for each result")
	f.StringVar(&o.baselineFile, "against", "", "compare with earlier results, from a file written with --json")
	cli.OutputVar(f, &o.plotDir, "plot", "directory in which to save PNG and SVG charts of the results")
	f.StringVar(&o.fileToPlot, "draw", "", "plot the results in this --json output file instead of measuring; requires --plot")
	f.BoolVar(&o.list, "list", false, "list the workloads and benchmarks")
	f.BoolVar(&o.clean, "clean", false, "remove the data generated by earlier runs and exit")
	f.BoolVar(&o.isRank, "rank", false, "")
	f.MarkHidden("rank")
	f.BoolVar(&o.servesGPU, "gpu-requests", false, "")
	f.MarkHidden("gpu-requests")
	f.StringVar(&o.rerunTarget, "again", "", "")
	f.MarkHidden("again")
	o.data.addFlags(cmd)
	return cli.Interruptible(cmd)
}

// run validates the flags and runs the bench command in the selected mode.
func (o *options) run(cmd *cobra.Command) error {
	f := cmd.Flags()
	if err := cmp.Or(o.data.validate(f), o.recipes.validate(f), o.applyOverviewFlag(f)); err != nil {
		return cli.Usage(err)
	}
	if o.rerunTarget != "" {
		o.configureRerun()
	}
	switch {
	case f.Changed("data"):
		return o.runData(cmd)
	case f.Changed("recipes"):
		return o.runRecipes(cmd.Context(), f)
	case o.isRank:
		return suite.Rank(cmd.Context())
	case o.servesGPU:
		return serveGPURequests(cmd.Context(), os.Stdin, os.Stdout)
	case o.list:
		return printList(os.Stdout)
	case o.clean:
		return removeData(o.Dir)
	}
	if err := o.prepare(); err != nil {
		return cli.Usage(err)
	}
	if o.fileToPlot != "" {
		results, err := o.readResults(o.fileToPlot)
		if err != nil {
			return fmt.Errorf("--draw: %w", err)
		}
		return o.plot(results)
	}
	return o.runStages(cmd.Context())
}

// prepare validates the options, loads the baseline for --against, and creates the --plot directory.
func (o *options) prepare() (err error) {
	if o.Time <= 0 {
		return fmt.Errorf("invalid --time %v: must be a positive duration such as 1s", o.Time)
	}
	if err := o.Validate(); err != nil {
		return err
	}
	if o.fileToPlot != "" && o.plotDir == "" {
		return errors.New("--draw requires --plot DIR, the output directory for the charts")
	}
	if o.baselineFile != "" {
		if o.baseline, err = o.readResults(o.baselineFile); err != nil {
			return fmt.Errorf("--against: %w", err)
		}
	}
	if o.plotDir != "" {
		if err := cli.MakeOutputDir(o.plotDir); err != nil {
			return fmt.Errorf("--plot: %w", err)
		}
	}
	return nil
}

// readResults reads benchmark results from a file containing the output of "bench --json".
func (o *options) readResults(name string) ([]suite.Result, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	results, err := o.parseResults(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return results, nil
}

// parseResults parses the output of "bench --json".
func (o *options) parseResults(from io.Reader) (results []suite.Result, err error) {
	if o.data.path != "" {
		return parseDataResults(from)
	}
	for r, err := range suite.Read(from) {
		if err != nil {
			return nil, err
		}
		results = append(results, r)
	}
	return results, nil
}
