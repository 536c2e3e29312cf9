package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// dataResult is the report produced by "bench --data".
type dataResult struct {
	Data       string      `json:"data"`
	BatchSize  int         `json:"batch_size"`
	StepTime   float64     `json:"step_seconds,omitempty"`
	FirstBatch float64     `json:"first_batch_seconds"`
	FirstPass  dataSpeed   `json:"first_pass"`
	Settings   []dataSpeed `json:"settings"`
	Best       dataSpeed   `json:"best"`
	Bottleneck string      `json:"bottleneck"` // same as Best.Bottleneck
	Note       string      `json:"note,omitempty"`
}

// dataSpeed is the JSON representation of a bench.Speed. Durations are in seconds, and Advice refers to command-line
// flags instead of Go options.
type dataSpeed struct {
	Workers          int     `json:"workers"`
	Prefetch         int     `json:"prefetch"`
	Samples          int     `json:"samples"`
	SamplesPerSecond float64 `json:"samples_per_second"`
	BytesPerSecond   float64 `json:"bytes_per_second"`
	MedianWait       float64 `json:"median_wait_seconds"`
	P99Wait          float64 `json:"p99_wait_seconds"`
	Busy             float64 `json:"busy,omitempty"`
	CPUPerSample     float64 `json:"cpu_seconds_per_sample"`
	Cores            float64 `json:"cores,omitempty"`
	PeakMemory       int64   `json:"peak_memory_bytes"`
	Bottleneck       string  `json:"bottleneck"`
	Advice           string  `json:"advice"`
}

func newDataResult(cmd *cobra.Command, path string, batchSize int, stepTime time.Duration, report bench.Report) dataResult {
	r := dataResult{
		Data:       path,
		BatchSize:  batchSize,
		StepTime:   stepTime.Seconds(),
		FirstBatch: report.FirstBatch.Seconds(),
		FirstPass:  newDataSpeed(cmd, report.FirstPass),
		Settings:   []dataSpeed{},
		Best:       newDataSpeed(cmd, report.Best),
		Note:       cli.TranslateMessage(cmd, report.Note),
	}
	r.Bottleneck = r.Best.Bottleneck
	for _, s := range report.Settings {
		r.Settings = append(r.Settings, newDataSpeed(cmd, s))
	}
	return r
}

func newDataSpeed(cmd *cobra.Command, s bench.Speed) dataSpeed {
	stage, advice := s.Stats.Bottleneck()
	return dataSpeed{
		Workers:          s.Workers,
		Prefetch:         s.Prefetch,
		Samples:          s.Stats.Samples,
		SamplesPerSecond: s.SamplesPerSecond,
		BytesPerSecond:   s.BytesPerSecond,
		MedianWait:       s.MedianWait.Seconds(),
		P99Wait:          s.P99Wait.Seconds(),
		Busy:             s.Busy,
		CPUPerSample:     s.CPUPerSample.Seconds(),
		Cores:            s.Cores,
		PeakMemory:       s.PeakMemory,
		Bottleneck:       stage,
		Advice:           cli.TranslateMessage(cmd, advice),
	}
}

// steadyThroughput returns the steady-state throughput with the user's worker and prefetch settings, for comparison
// with a baseline. The other measurements are too noisy to compare: the first epoch depends on the cache contents,
// and the fastest setting varies from run to run.
func (r dataResult) steadyThroughput() (suite.Result, error) {
	if len(r.Settings) == 0 {
		return suite.Result{}, errors.New("the benchmark ran out of time before it could measure steady-state throughput; increase --time")
	}
	name := fmt.Sprintf("%s in batches of %d", r.Data, r.BatchSize)
	if r.StepTime > 0 {
		name += " with steps of " + formatSeconds(r.StepTime)
	}
	return suite.Result{Measure: "data", Workload: name, Value: r.Settings[0].SamplesPerSecond, Unit: "samples/s"}, nil
}

// parseDataResults parses the output of "bench --data --json" and returns the throughput of each run. Like
// suite.Read, it skips empty lines and lines that begin with #.
func parseDataResults(from io.Reader) (speeds []suite.Result, err error) {
	text, err := io.ReadAll(from)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		var r dataResult
		if json.Unmarshal([]byte(line), &r) != nil || r.Data == "" {
			return nil, fmt.Errorf("invalid benchmark result on line %d: expected the output of shardfeed bench --data --json, but got %.80q", i+1, line)
		}
		speed, err := r.steadyThroughput()
		if err != nil {
			return nil, fmt.Errorf("line %d of the results file has no throughput because that benchmark run was too short; "+
				"remove the line, or rerun the benchmark with a larger --time", i+1)
		}
		speeds = append(speeds, speed)
	}
	return speeds, nil
}

// write prints the result as text, or as a JSON object.
func (r dataResult) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(r)
	}
	out := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	fmt.Fprintf(out, "%s, in batches of %d\n", printable.Line(r.Data), r.BatchSize)
	fmt.Fprintf(out, "First batch after %s\n\n", formatSeconds(r.FirstBatch))
	fmt.Fprint(out, "\tworkers\tprefetch\tsamples/s\tbytes/s\tmedian wait\t99 % wait\tCPU/sample\tpeak memory")
	if r.StepTime > 0 {
		fmt.Fprint(out, "\tbusy")
	}
	fmt.Fprintln(out, "\tbottleneck")
	r.writeRow(out, "first epoch", r.FirstPass)
	for _, s := range r.Settings {
		name := ""
		if s == r.Best && len(r.Settings) > 1 {
			name = "use this"
		}
		r.writeRow(out, name, s)
	}
	fmt.Fprintln(out)
	r.writeAdvice(out)
	return out.Flush()
}

func (r dataResult) writeRow(w io.Writer, name string, s dataSpeed) {
	fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%s\t%s\t%s\t%s\t%s", name, s.Workers, s.Prefetch, chart.FormatNumber(s.SamplesPerSecond),
		disk.FormatSize(int64(s.BytesPerSecond)), formatSeconds(s.MedianWait), formatSeconds(s.P99Wait),
		formatSeconds(s.CPUPerSample), disk.FormatSize(s.PeakMemory))
	if r.StepTime > 0 {
		fmt.Fprintf(w, "\t%.0f %%", 100*s.Busy)
	}
	fmt.Fprintf(w, "\t%s\n", s.Bottleneck)
}

func (r dataResult) writeAdvice(w io.Writer) {
	first, best := r.FirstPass, r.Best
	title := "Bottleneck"
	firstEpochSeconds := float64(first.Samples) / first.SamplesPerSecond
	slowStart := first.Bottleneck == "download" || first.Bottleneck != "none" && firstEpochSeconds > 1
	if slowStart && first.Bottleneck != best.Bottleneck {
		fmt.Fprintf(w, "Bottleneck of the first epoch: %s. %s\n", first.Bottleneck, first.Advice)
		title = "Bottleneck after the first epoch"
	}
	fmt.Fprintf(w, "%s: %s. %s\n", title, best.Bottleneck, best.Advice)
	if r.StepTime > 0 {
		fmt.Fprintf(w, "With steps of %s, an accelerator would be busy %.0f %% of the time.\n", formatSeconds(r.StepTime), 100*best.Busy)
	} else {
		fmt.Fprintln(w, "No training step was simulated. Pass --step-time to see whether data loading keeps up with your training, "+
			"and how many cores it needs.")
	}
	if best.Cores > 0 && len(r.Settings) > 0 { // the first epoch's CPU time includes work that is done only once
		fmt.Fprintf(w, "To keep up, data loading needs %.2f cores for each rank, in addition to those of the training loop.\n", max(0.01, best.Cores))
	}
	if r.Note != "" {
		fmt.Fprintln(w, r.Note)
	}
	if len(r.Settings) < 2 {
		return
	}
	reason := "no other setting was clearly faster"
	switch given := r.Settings[0]; {
	case r.StepTime > 0 && best.Workers < given.Workers:
		reason = "more workers were no faster"
	case best != given:
		reason = fmt.Sprintf("%.2f times as fast as the first setting", best.SamplesPerSecond/given.SamplesPerSecond)
	}
	fmt.Fprintf(w, "\nUse --workers %d --prefetch %d: %s.\n", best.Workers, best.Prefetch, reason)
	fmt.Fprintf(w, "  Go:     pipeline.Config{Workers: %d, Prefetch: %d}\n", best.Workers, best.Prefetch)
	fmt.Fprintf(w, "  Python: num_workers=%d, prefetch_factor=%d\n", best.Workers, (best.Prefetch+best.Workers-1)/best.Workers)
}

// formatSeconds formats a duration with three significant digits and a suitable unit, such as "1.25 ms".
func formatSeconds(seconds float64) string {
	switch {
	case seconds > 0 && seconds < 0.9995e-6:
		return chart.FormatNumber(1e9*seconds) + " ns"
	case seconds < 0.9995e-3:
		return chart.FormatNumber(1e6*seconds) + " µs"
	case seconds < 0.9995:
		return chart.FormatNumber(1e3*seconds) + " ms"
	}
	return chart.FormatNumber(seconds) + " s"
}

// draw plots the results for each worker and prefetch setting, and saves the charts as data.svg and data.png in dir.
func (r dataResult) draw(dir string) error {
	panel := func(title, unit string, value func(dataSpeed) float64) chart.Panel {
		p := chart.Panel{Title: title, X: chart.Axis{Label: unit}}
		p.Bars = []chart.Bar{{Name: "first epoch", Value: value(r.FirstPass), Color: referenceColor}}
		for _, s := range r.Settings {
			bar := chart.Bar{Name: fmt.Sprintf("workers %d, prefetch %d", s.Workers, s.Prefetch), Value: value(s), Color: referenceColor}
			if s == r.Best {
				bar.Color = shardfeedColor
			}
			p.Bars = append(p.Bars, bar)
		}
		return p
	}
	name := []rune(printable.Line(r.Data))
	if len(name) > 60 {
		name = append([]rune("…"), name[len(name)-59:]...)
	}
	panels := []chart.Panel{
		panel(string(name), "samples/s; bottleneck: "+r.Bottleneck, func(s dataSpeed) float64 { return s.SamplesPerSecond }),
		panel("wait for a batch", "ms, 99th percentile", func(s dataSpeed) float64 { return 1e3 * s.P99Wait }),
		panel("peak memory", "MB", func(s dataSpeed) float64 { return float64(s.PeakMemory) / 1e6 }),
	}
	if r.StepTime > 0 {
		panels = append(panels, panel("busy accelerator", "% of the time, with steps of "+formatSeconds(r.StepTime),
			func(s dataSpeed) float64 { return 100 * s.Busy }))
	}
	err := drawPanels(filepath.Join(dir, "data"), panels, 1, 640)
	if err != nil {
		return fmt.Errorf("--plot: %w", err)
	}
	return nil
}
