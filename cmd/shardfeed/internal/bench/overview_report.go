package bench

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
)

// find returns the result that the row shows. If several results match, it returns the one that is least favorable to
// shardfeed, which is the comparison with the fastest peer.
func (row overviewRow) find(results []bench.Result) (result bench.Result, found bool) {
	var matches []bench.Result
	for _, r := range results {
		isSameBenchmark := r.Measure == row.measure && r.Workload == row.workload
		hasWantedBaseline := r.Against != "" && strings.HasPrefix(r.Against, row.peer)
		if isSameBenchmark && hasWantedBaseline {
			matches = append(matches, r)
		}
	}
	if matches == nil {
		return bench.Result{}, false
	}
	return slices.MinFunc(matches, func(a, b bench.Result) int { return cmp.Compare(a.Ratio, b.Ratio) }), true
}

// printOverview prints the overview as a Markdown table.
func printOverview(w io.Writer, results []bench.Result) error {
	table := tableHeader("Stage", "Benchmark", "shardfeed", "Compared with", "Its result", "Ratio")
	for _, row := range overviewRows {
		r, found := row.find(results)
		if !found {
			table += tableRow(row.stage, row.title, "not measured", "", "", "")
			continue
		}
		ratio := fmt.Sprintf("%s× ±%.0f %%", chart.FormatNumber(r.Ratio), 100*r.Spread)
		table += tableRow(row.stage, row.title, formatQuantity(r.Value, r.Unit),
			baselineName(r), formatQuantity(r.AgainstValue, r.Unit), ratio)
	}
	_, err := io.WriteString(w, table)
	return err
}

// drawOverview saves the overview's chart in dir, as overview.svg and overview.png.
func drawOverview(dir string, results []bench.Result) error {
	var panels []chart.Panel
	for _, row := range overviewRows {
		r, found := row.find(results)
		if !found {
			continue
		}
		hint := "shorter is better"
		if strings.HasSuffix(r.Unit, "/s") {
			hint = "longer is better"
		}
		panels = append(panels, chart.Panel{
			Title: row.stage + ": " + row.title,
			X:     chart.Axis{Label: hint},
			Bars: []chart.Bar{
				{Name: "shardfeed", Value: r.Value, Label: formatQuantity(r.Value, r.Unit), Color: shardfeedColor},
				{Name: baselineName(r), Value: r.AgainstValue, Label: formatQuantity(r.AgainstValue, r.Unit), Color: referenceColor},
			},
		})
	}
	if panels == nil {
		return errors.New("the results contain none of the overview's benchmarks; create them with --overview --json")
	}
	return drawPanels(filepath.Join(dir, "overview"), panels, 3, 350, "The five stages of the Go pipeline", "Measured on CPUs, without a GPU.")
}

// peerNames maps the names of bench.Systems to the names that their projects use.
var peerNames = map[string]string{
	"np.take":       "NumPy, 1 thread",
	"torch":         "PyTorch",
	"torch batched": "PyTorch, batched",
	"pillow":        "Pillow",
	"spdl":          "SPDL",
	"grain":         "Grain",
	"grain batched": "Grain, batched",
	"streaming":     "MosaicML Streaming",
	"dali":          "DALI on the CPU",
	"gloo":          "PyTorch's gloo",
	"openmpi":       "Open MPI",
}

// baselineName returns the display name of what r was compared with, without a peer's version and setting.
func baselineName(r bench.Result) string {
	nameAndVersion, _, _ := strings.Cut(r.Against, ", ")
	words := strings.Split(nameAndVersion, " ")
	return cmp.Or(peerNames[strings.Join(words[:len(words)-1], " ")], r.Against)
}

// largerUnits maps a unit to the unit that is 1,000 times as large.
var largerUnits = map[string]string{"µs": "ms", "ms": "s", "B": "kB", "kB": "MB", "MB": "GB"}

// formatQuantity formats a value with its unit. It converts large times and sizes, such as 2500 ms to "2.5 s".
func formatQuantity(value float64, unit string) string {
	for value >= 1000 && largerUnits[unit] != "" {
		value, unit = value/1000, largerUnits[unit]
	}
	return chart.FormatNumber(value) + " " + unit
}

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHeader(cells ...string) string {
	return tableRow(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}
