package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/bench/workload"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// benchOptions are the options of bench.
type benchOptions struct {
	bench.Config
	json    bool
	against string // file with results of an earlier run
	plot    string // directory for pictures
	draw    string // file with results to draw
	recipes recipeOptions
	data    dataOptions

	earlier []bench.Result // from against
}

func newBench() *cobra.Command {
	var b benchOptions
	var list, clean, rank bool
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the speed of loading and training",
		Long: `Measure each stage of loading and training, and compare it with a limit of this
machine. For example, it compares copying rows with memcpy, and training with
the same steps on a fixed batch. A ratio above 1 means better than the limit.
Ratios depend less on the machine than absolute values.

The first run writes test data below the user's cache directory, or --dir.
Every byte of an epoch is verified before its speed is measured.

With --against the exit status is 1 if a ratio is worse than in an earlier run,
beyond noise.

With --recipes it measures whole recipes in a Python loop beside other loaders,
which bench/peers/setup installs, and prints Markdown tables. Then --list,
--clean, --json, --plot and --draw apply to the recipes, and --time is 1s by
default.

With --data it measures your own data instead: the time to the first batch, the
speed with a few settings of workers and prefetch, and the bottleneck. Then
--json, --plot and --seed apply to that, and --time limits the whole run, to 50s
by default.`,
		Example: `  shardfeed bench --data photos --image-size 224 --step-time 50ms
  shardfeed bench --list
  shardfeed bench --workload image --measure load
  shardfeed bench --json >today.jsonl
  shardfeed bench --against today.jsonl --plot pictures
  shardfeed bench --draw today.jsonl --plot pictures
  shardfeed bench --recipes --plot pictures`,
		Annotations: map[string]string{ // see cli.WithFlags
			"Config.BatchSize": "--batch-size",
			"Config.Workers":   "--workers",
			"Config.Prefetch":  "--prefetch",
			"Config.Order":     "--order",
			"Config.Images":    "the image flags",
			"Images.Height":    "--image-size",
			"Images.Crop":      "--image-crop",
			"Images.Flip":      "--image-flip",
		},
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := b.data.check(cmd.Flags())
			if err != nil {
				return cli.Usage(err)
			}
			if err := b.recipes.check(cmd.Flags()); err != nil {
				return cli.Usage(err)
			}
			switch {
			case cmd.Flags().Changed("data"):
				return b.runData(cmd)
			case cmd.Flags().Changed("recipes"):
				return b.runRecipes(cmd.Context(), cmd.Flags(), list, clean)
			case rank:
				return bench.Rank(cmd.Context())
			case list:
				return listBenches(os.Stdout)
			case clean:
				return cleanBenches(b.Dir)
			}
			if err := b.prepare(); err != nil {
				return cli.Usage(err)
			}
			if b.draw != "" {
				results, err := readResults(b.draw)
				if err != nil {
					return fmt.Errorf("--draw: %w", err)
				}
				return drawBench(b.plot, results)
			}
			return b.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&b.Workloads, "workload", nil, "only measure these workloads (see --list)")
	f.StringSliceVar(&b.Measures, "measure", nil, "only take these measures (see --list); load means all that start with load/")
	f.DurationVar(&b.Time, "time", 600*time.Millisecond, "how long to measure each value")
	f.BoolVar(&b.Long, "long", false, "add larger sizes to the scale measures, which takes minutes")
	f.Uint64Var(&b.Seed, "seed", 1, "seed of the data and the sample order")
	cli.OutputVar(f, &b.Dir, "dir", "directory for the data (default shardfeed/bench in the user's cache directory)")
	addPeers(f, &b.Config)
	b.recipes.add(f)
	f.BoolVar(&b.json, "json", false, "print a JSON object for each result")
	f.StringVar(&b.against, "against", "", "compare with earlier results, from a file written with --json")
	cli.OutputVar(f, &b.plot, "plot", "directory for pictures of the results, as PNG and SVG")
	f.StringVar(&b.draw, "draw", "", "only draw the results in this file, written with --json, into --plot")
	f.BoolVar(&list, "list", false, "list the workloads and the measures")
	f.BoolVar(&clean, "clean", false, "only remove the data of earlier runs")
	f.BoolVar(&rank, "rank", false, "") // for processes that bench starts
	f.MarkHidden("rank")
	b.data.add(cmd)
	return cli.Interruptible(cmd)
}

// prepare checks the options and reads the earlier results.
func (b *benchOptions) prepare() (err error) {
	if b.Time <= 0 {
		return fmt.Errorf("--time is %v: give a duration such as 1s", b.Time)
	}
	if err := b.Validate(); err != nil {
		return err
	}
	if b.draw != "" && b.plot == "" {
		return errors.New("--draw needs --plot DIR")
	}
	if b.against != "" {
		if b.earlier, err = readResults(b.against); err != nil {
			return fmt.Errorf("--against: %w", err)
		}
	}
	if b.plot != "" {
		if err := cli.MakeOutputDir(b.plot); err != nil {
			return fmt.Errorf("--plot: %w", err)
		}
	}
	return nil
}

// readResults reads a file written with --json.
func readResults(name string) (results []bench.Result, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for r, err := range bench.Read(f) {
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		results = append(results, r)
	}
	return results, nil
}

func (b *benchOptions) run(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	b.Program = []string{self, "bench", "--rank"}
	bar := cli.ProgressBar{Format: "%d of %d measured"}
	defer bar.Clear()
	b.Progress = bar.Set
	var results []bench.Result
	for r, err := range b.Config.Run(ctx) {
		if err != nil {
			return err
		}
		results = append(results, r)
		if b.json {
			bar.Clear()
			if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
				return err
			}
		}
	}
	bar.Clear()
	if !b.json {
		if err := printResults(os.Stdout, results); err != nil {
			return err
		}
	}
	warnOfNoise(os.Stderr, results)
	if b.plot != "" {
		if err := drawBench(b.plot, results); err != nil {
			return fmt.Errorf("--plot: %w", err)
		}
	}
	if b.against != "" {
		return b.compare(results)
	}
	return nil
}

// compare prints which results are worse than earlier.
func (b *benchOptions) compare(results []bench.Result) error {
	worse, compared := bench.Worse(b.earlier, results)
	if compared == 0 {
		return fmt.Errorf("--against %s: it has none of the results of this run", b.against)
	}
	for _, c := range worse {
		fmt.Fprintf(os.Stderr, "worse: %s %s: %s %s, was %s; ratio %s, was %s\n", c.After.Measure, c.After.Workload,
			chart.Number(c.After.Value), c.After.Unit, chart.Number(c.Before.Value), chart.Number(c.After.Ratio), chart.Number(c.Before.Ratio))
	}
	if worse != nil {
		return fmt.Errorf("%d of %d results are worse than in %s", len(worse), compared, b.against)
	}
	fmt.Fprintf(os.Stderr, "none of %d results is worse than in %s\n", compared, b.against)
	return nil
}

// noisy is the spread above which a ratio isn't reliable.
const noisy = 0.2

func warnOfNoise(w io.Writer, results []bench.Result) {
	wide := 0
	for _, r := range results {
		if r.Spread > noisy {
			wide++
		}
	}
	if wide > 0 {
		fmt.Fprintf(w, "%d of %d ratios vary by more than %.0f %%, since the machine is busy.\nMeasure again when it is idle, or with a longer --time.\n", wide, len(results), 100*noisy)
	}
}

func listBenches(w io.Writer) error {
	workloads, measures := bench.List()
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	for i, entries := range [][]bench.Entry{workloads, measures} {
		fmt.Fprintln(out, []string{"workloads", "measures"}[i])
		for _, e := range entries {
			fmt.Fprintf(out, "  %s\t%s\n", e.Name, e.About)
		}
	}
	return out.Flush()
}

func cleanBenches(dir string) (err error) {
	if dir == "" {
		if dir, err = workload.Dir(); err != nil {
			return err
		}
	}
	freed, err := workload.Remove(dir)
	fmt.Printf("%d MB removed from %s\n", freed/1e6, dir)
	return err
}

// printResults prints a table for each measure.
func printResults(w io.Writer, results []bench.Result) error {
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	measure := ""
	for _, r := range results {
		if r.Measure != measure {
			measure = r.Measure
			fmt.Fprintln(out, measure)
		}
		workload, _, _ := strings.Cut(r.Workload, "(") // the parameters of an order
		if unit, ok := strings.CutPrefix(r.Unit, "growth of "); ok {
			fmt.Fprintf(out, "  %s\t%s^%.2f\n", workload, strings.Replace(unit, " with ", " ~ ", 1), r.Value)
			continue
		}
		fmt.Fprintf(out, "  %s\t%s %s", workload, chart.Number(r.Value), r.Unit)
		if r.Against != "" {
			fmt.Fprintf(out, "\t%s × %s\t±%.0f %%", chart.Number(r.Ratio), r.Against, 100*r.Spread)
		}
		fmt.Fprintln(out)
	}
	return out.Flush()
}
