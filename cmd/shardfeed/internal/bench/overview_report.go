package bench

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
)

// find returns the result that the row shows. If several results match, it returns the one that is least favorable to
// shardfeed, which is the comparison with the fastest peer.
func (row overviewRow) find(results []suite.Result) (result suite.Result, found bool) {
	if row.workload == bestRankCount {
		return compareBestRankCounts(results)
	}
	var matches []suite.Result
	for _, r := range results {
		isSameBenchmark := r.Measure == row.measure && r.Workload == row.workload
		hasWantedBaseline := r.Against != "" && strings.HasPrefix(r.Against, row.peer)
		if isSameBenchmark && hasWantedBaseline {
			matches = append(matches, r)
		}
	}
	if matches == nil {
		return suite.Result{}, false
	}
	return slices.MinFunc(matches, func(a, b suite.Result) int { return cmp.Compare(a.Ratio, b.Ratio) }), true
}

// compareBestRankCounts compares shardfeed's best DDP result with PyTorch's best. One rank uses the same cores as two,
// so a user would choose whichever is faster.
func compareBestRankCounts(results []suite.Result) (best suite.Result, found bool) {
	one, foundOne := overviewRow{measure: "ddp", workload: "mnist, 1 rank"}.find(results)
	two, foundTwo := overviewRow{measure: "ddp", workload: "mnist, 2 ranks"}.find(results)
	if !foundOne || !foundTwo {
		return suite.Result{}, false
	}
	best = suite.Result{
		Measure: "ddp", Workload: bestRankCount, Unit: one.Unit, Value: max(one.Value, two.Value),
		Against: "PyTorch, 1 rank", AgainstValue: one.AgainstValue,
	}
	if two.AgainstValue > one.AgainstValue {
		best.Against, best.AgainstValue = "PyTorch, 2 ranks", two.AgainstValue
	}
	best.Ratio = speedup(best)
	return best, true
}

// isThroughput reports whether a higher value of r is better. The other results in the overview's table are times.
func isThroughput(r suite.Result) bool { return strings.HasSuffix(r.Unit, "/s") }

// speedup returns the ratio of the two values of r, for a comparison whose results come from different rounds.
func speedup(r suite.Result) float64 {
	if isThroughput(r) {
		return r.Value / r.AgainstValue
	}
	return r.AgainstValue / r.Value
}

// An overviewEntry is a row of the overview with its result.
type overviewEntry struct {
	overviewRow
	result suite.Result
	found  bool
}

// overviewEntries returns the rows that the table and the chart show. If a row's fastest peer already has its own row,
// the comparison appears only once.
func overviewEntries(results []suite.Result) (entries []overviewEntry) {
	for _, row := range overviewRows {
		r, found := row.find(results)
		entries = append(entries, overviewEntry{row, r, found})
	}
	return slices.CompactFunc(entries, func(a, b overviewEntry) bool {
		return a.title == b.title && a.result.Against == b.result.Against
	})
}

// sentence returns the note's text for the given results.
func (note overviewNote) sentence(results []suite.Result) string {
	var ours, theirs []any
	for _, workload := range note.workloads {
		r, found := overviewRow{measure: note.measure, workload: workload}.find(results)
		if !found {
			return note.subject + " was not measured."
		}
		ours, theirs = append(ours, formatQuantity(r.Value, r.Unit)), append(theirs, formatQuantity(r.AgainstValue, r.Unit))
	}
	return fmt.Sprintf(note.format, slices.Concat(ours, theirs)...)
}

// printOverview prints the overview in Markdown: a table, and a list of the results that have no ratio.
func printOverview(w io.Writer, results []suite.Result) error {
	text := tableHeader("Stage", "Benchmark", "shardfeed", "Compared with", "Its result", "Speedup")
	for _, entry := range overviewEntries(results) {
		if !entry.found {
			text += tableRow(entry.stage, entry.title, "not measured", "", "", "")
			continue
		}
		r := entry.result
		ratio := "no ratio"
		if hasPrintableRatio(r) {
			ratio = formatTwoDigits(r.Ratio) + "×"
			if r.Spread > 0 {
				ratio += fmt.Sprintf(" ±%.0f %%", max(1, 100*r.Spread))
			}
		}
		text += tableRow(entry.stage, entry.title, formatQuantity(r.Value, r.Unit),
			baselineName(r), formatQuantity(r.AgainstValue, r.Unit), ratio)
	}
	text += "\n"
	for _, note := range overviewNotes {
		text += "- " + note.sentence(results) + "\n"
	}
	_, err := io.WriteString(w, text)
	return err
}

// drawOverview saves the chart of the overview's table in dir, as overview.svg and overview.png.
func drawOverview(dir string, results []suite.Result) error {
	var panels []chart.Panel
	for _, entry := range overviewEntries(results) {
		if !entry.found {
			continue
		}
		r := entry.result
		hint := "shorter is better"
		if isThroughput(r) {
			hint = "longer is better"
		}
		panels = append(panels, chart.Panel{
			Title: entry.stage + ": " + entry.title,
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
	// The panels are wide enough to show a bar that is a hundredth of its neighbor.
	return drawPanels(filepath.Join(dir, "overview"), panels, 2, 520, "The Go pipeline and its peers",
		"Measured on CPUs, without a GPU. Each panel has its own scale. shardfeed's all-reduce uses shared memory, and gloo uses TCP.")
}

// peerNames maps the names of suite.Systems to the names that their projects use.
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
func baselineName(r suite.Result) string {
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

// formatTwoDigits formats v with about two significant digits, such as 0.84, 2.0 or 19.
func formatTwoDigits(v float64) string {
	switch {
	case v < 0.995:
		return fmt.Sprintf("%.2f", v)
	case v < 9.95:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.0f", v)
}

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func tableHeader(cells ...string) string {
	return tableRow(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}
