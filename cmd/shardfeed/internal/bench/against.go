package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/base/printable"
)

// maxRuns is the number of times a suspected regression is measured before --against reports it. suite.Worse ignores
// the best of these runs.
const maxRuns = 6

// checkRegressions compares results with the baseline from --against. It prints each confirmed regression, and
// returns an error if there are any.
func (o *options) checkRegressions(ctx context.Context, results []suite.Result) error {
	worse, compared, err := confirmRegressions(o.baseline, results, func(suspects []suite.Result) ([]suite.Result, error) {
		return o.rerun(ctx, suspects)
	})
	if err != nil {
		return fmt.Errorf("--against: %w", err)
	}
	if compared == 0 {
		return fmt.Errorf("--against file %s has no results in common with this run", o.baselineFile)
	}
	for _, c := range worse {
		fmt.Fprintln(os.Stderr, printable.Line(describeRegression(c.Before, c.After)))
	}
	if worse != nil {
		return fmt.Errorf(
			"performance regression: %d of %d benchmark results were consistently worse than the baseline in %s",
			len(worse), compared, o.baselineFile)
	}
	fmt.Fprintf(os.Stderr, "none of the %d results is worse than the baseline %s\n", compared, o.baselineFile)
	return nil
}

// confirmRegressions returns the results that are consistently worse than baseline, and the number of results
// compared. It calls measure to rerun suspected regressions until they disappear or have been measured maxRuns times.
// Any extra results from measure are ignored.
func confirmRegressions(
	baseline, results []suite.Result,
	measure func(suspects []suite.Result) ([]suite.Result, error),
) (worse []suite.Change, compared int, err error) {
	worse, compared = suite.Worse(baseline, results)
	for run := 1; run < maxRuns && len(worse) > 0; run++ {
		var suspects []suite.Result
		for _, c := range worse {
			suspects = append(suspects, c.After)
		}
		remeasured, err := measure(suspects)
		if err != nil {
			return nil, compared, err
		}
		for _, suspect := range suspects {
			i := slices.IndexFunc(remeasured, sameBenchmark(suspect))
			if i < 0 {
				return nil, compared, fmt.Errorf("cannot confirm a possible regression in benchmark %s %s: "+
					"the rerun produced no result for it", suspect.Measure, suspect.Workload)
			}
			results = append(slices.Clip(results), remeasured[i])
		}
		all, _ := suite.Worse(baseline, results)
		worse = nil
		for _, c := range all {
			if slices.ContainsFunc(suspects, sameBenchmark(c.After)) {
				worse = append(worse, c)
			}
		}
	}
	return worse, compared, nil
}

// sameBenchmark returns a predicate that reports whether a result comes from the same benchmark as r.
func sameBenchmark(r suite.Result) func(suite.Result) bool {
	return func(other suite.Result) bool {
		return r.Measure == other.Measure && r.Workload == other.Workload && r.Unit == other.Unit && r.Against == other.Against
	}
}

// rerun measures the suspected regressions again, running each benchmark and workload in a new process. Performance
// varies between processes, for example because they are assigned different memory pages.
func (o *options) rerun(ctx context.Context, suspects []suite.Result) (results []suite.Result, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	for _, group := range groupBy(suspects, o.rerunSelector) {
		selected := o.rerunSelector(group[0])
		cli.Logf("possible regression in benchmark %s; measuring it again", selected)
		cmd := exec.CommandContext(ctx, self, append([]string{"--again=" + selected}, os.Args[1:]...)...)
		if runtime.GOOS != "windows" { // which can only kill a process
			cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets it stop its subprocesses
		}
		var messages bytes.Buffer
		cmd.Stderr = &messages
		out, err := cmd.Output()
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err != nil {
			os.Stderr.Write(messages.Bytes())
			return nil, fmt.Errorf("failed to rerun benchmark %s: %w", selected, err)
		}
		more, err := o.parseResults(bytes.NewReader(out))
		if err != nil {
			return nil, fmt.Errorf("failed to parse the results of rerunning benchmark %s: %w", selected, err)
		}
		results = append(results, more...)
	}
	return results, nil
}

// rerunSelector returns the value to pass to the --again flag to rerun the benchmark that produced r. The value is
// the benchmark name, followed by a space and the workload name if the benchmark accepts one.
func (o *options) rerunSelector(r suite.Result) string {
	name, _, _ := strings.Cut(r.Workload, ", ")
	narrow := suite.Config{Measures: []string{r.Measure}, Workloads: []string{name}, Peers: o.Peers}
	if narrow.Validate() != nil {
		return r.Measure
	}
	return r.Measure + " " + name
}

// configureRerun adjusts the options so that this process runs only the benchmark selected by the --again flag and
// prints its results as JSON.
func (o *options) configureRerun() {
	o.json = true
	o.baselineFile, o.plotDir = "", ""
	if o.data.path != "" {
		return
	}
	measure, workload, ok := strings.Cut(o.rerunTarget, " ")
	o.Measures = []string{measure}
	if ok {
		o.Workloads = []string{workload}
	}
}

// describeRegression returns the line that reports a result that has become worse.
func describeRegression(before, after suite.Result) string {
	line := fmt.Sprintf("worse: %s %s: %s %s, was %s",
		after.Measure, after.Workload,
		chart.FormatNumber(after.Value), after.Unit, chart.FormatNumber(before.Value))
	if after.Ratio != 0 && hasPrintableRatio(after) && hasPrintableRatio(before) {
		line += fmt.Sprintf("; ratio %s, was %s", chart.FormatNumber(after.Ratio), chart.FormatNumber(before.Ratio))
	}
	return line
}
