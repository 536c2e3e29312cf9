package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
)

// runStages benchmarks the individual stages of loading and training, then prints and optionally plots the results.
func (o *options) runStages(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	o.Program = []string{self, "bench", "--rank"}
	configs, printTable := []suite.Config{o.Config}, printResults
	if o.overview {
		configs, printTable = overviewConfigs(o.Config), printOverview
	}
	results, err := o.measure(ctx, configs)
	if err != nil {
		return err
	}
	if !o.json {
		if err := printTable(os.Stdout, results); err != nil {
			return err
		}
	}
	warnIfNoisy(os.Stderr, results)
	if o.plotDir != "" {
		if err := o.plot(results); err != nil {
			return fmt.Errorf("--plot: %w", err)
		}
	}
	if o.baselineFile != "" {
		return o.checkRegressions(ctx, results)
	}
	return nil
}

// measure runs the benchmarks that each of configs selects, and shows their progress. With --json, it prints each
// result as soon as it is measured.
func (o *options) measure(ctx context.Context, configs []suite.Config) (results []suite.Result, err error) {
	for i, config := range configs {
		bar := cli.ProgressBar{Format: "%d of %d measured"}
		if len(configs) > 1 {
			bar.Format += fmt.Sprintf(" in stage %d of %d", i+1, len(configs))
		}
		config.Progress = bar.Set
		for r, err := range config.Run(ctx) {
			if err == nil && o.json {
				bar.Clear()
				err = json.NewEncoder(os.Stdout).Encode(r)
			}
			if err != nil {
				bar.Clear()
				return nil, err
			}
			results = append(results, r)
		}
		bar.Clear()
	}
	return results, nil
}

// plot saves the charts of results in the --plot directory.
func (o *options) plot(results []suite.Result) error {
	if o.overview {
		return drawOverview(o.plotDir, results)
	}
	return drawResults(o.plotDir, results)
}

// maxReliableSpread is the relative variation above which a measured ratio is considered unreliable.
const maxReliableSpread = 0.2

func warnIfNoisy(w io.Writer, results []suite.Result) {
	numNoisy := 0
	for _, r := range results {
		if r.Spread > maxReliableSpread {
			numNoisy++
		}
	}
	if numNoisy > 0 {
		fmt.Fprintf(w, "%d of %d ratios vary by more than %.0f %% because the machine is busy.\nRun the benchmark again when "+
			"the machine is idle, or increase --time.\n", numNoisy, len(results), 100*maxReliableSpread)
	}
}

func printList(w io.Writer) error {
	workloads, measures := suite.List()
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	for i, entries := range [][]suite.Entry{workloads, measures} {
		fmt.Fprintln(out, []string{"workloads", "measures"}[i])
		for _, e := range entries {
			fmt.Fprintf(out, "  %s\t%s\n", e.Name, e.About)
		}
	}
	return out.Flush()
}

func removeData(dir string) (err error) {
	if dir == "" {
		if dir, err = workload.Dir(); err != nil {
			return err
		}
	}
	freed, err := workload.Remove(dir)
	fmt.Printf("%d MB removed from %s\n", freed/1e6, dir)
	return err
}

// maxPrintedRatio is the largest ratio that is printed. A larger one usually compares a constant cost with one that
// grows, so it mostly reflects the size of the input.
const maxPrintedRatio = 1000

// hasPrintableRatio reports whether r has a ratio that means something to a reader.
func hasPrintableRatio(r suite.Result) bool {
	return r.Against != "" && r.Ratio <= maxPrintedRatio && !comparesUnlikeMemory(r)
}

// comparesUnlikeMemory reports whether r compares allocations on Go's heap with a peer's resident memory.
func comparesUnlikeMemory(r suite.Result) bool {
	return r.Measure == "reshuffle/memory" && isPeerComparison(r)
}

// printResults prints one table of results per benchmark.
func printResults(w io.Writer, results []suite.Result) error {
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	measure := ""
	for _, r := range results {
		if r.Measure != measure {
			measure = r.Measure
			fmt.Fprintln(out, measure)
		}
		name, _, _ := strings.Cut(r.Workload, "(") // omit the parameters of a sampling order
		fmt.Fprintf(out, "  %s\t%s %s", name, chart.FormatNumber(r.Value), r.Unit)
		if hasPrintableRatio(r) {
			fmt.Fprintf(out, "\t%s × %s\t±%.0f %%", chart.FormatNumber(r.Ratio), r.Against, 100*r.Spread)
		} else if r.Against != "" {
			fmt.Fprintf(out, "\tagainst %s", formatQuantity(r.AgainstValue, r.Unit))
			if comparesUnlikeMemory(r) {
				fmt.Fprint(out, " of resident memory")
			}
			fmt.Fprintf(out, " for %s", r.Against)
		}
		fmt.Fprintln(out)
	}
	return out.Flush()
}
