package bench

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
)

// stallRow describes one row of the table about data stalls on slow storage.
type stallRow struct{ recipe, workload string }

// stallRows lists the benchmarks that measure data stalls on slow storage, in table order.
var stallRows = []stallRow{
	{"wait-imagefolder-sshfs", "`ImageFolder`"},
	{"wait-ahead-sshfs", "Custom Dataset with `read_ahead`"},
	{"wait-tokens-sshfs", "Token files"},
}

// These are the names of systems in results.json.
const (
	fourWorkers = "DataLoader"
	moreWorkers = "DataLoader at its best"
	threadPool  = "DataLoader with a thread pool"
)

// hasResult reports whether a data stall time was recorded for the given benchmark recipe and system.
func (m *publishedResults) hasResult(recipe, system string) bool {
	return m.metric(recipe, "lost").values(system) != nil
}

// requireStallResults fails the test if any loader's result is missing from a slow-storage benchmark.
func (m *publishedResults) requireStallResults(t *testing.T) {
	for _, row := range stallRows {
		systems := []string{"shardfeed", fourWorkers, moreWorkers, "Grain"}
		if strings.HasPrefix(row.recipe, "wait-ahead-") { // Only the recipes for read_ahead run the thread pool.
			systems = append(systems, threadPool)
		}
		for _, system := range systems {
			for _, figure := range []string{"lost", "busy cores"} {
				if m.metric(row.recipe, figure).values(system) == nil {
					t.Fatalf("results.json lacks the figure %q of %s for %s", figure, row.recipe, system)
				}
			}
		}
	}
}

// tunedPyTorch returns the name of the PyTorch configuration that spent the least time waiting for data in the given
// benchmark recipe.
func (m *publishedResults) tunedPyTorch(recipe string) string {
	lost := m.metric(recipe, "lost")
	if medianOf(lost.values(fourWorkers)) < medianOf(lost.values(moreWorkers)) {
		return fourWorkers
	}
	return moreWorkers
}

// formatStallTime formats the median time spent waiting for data. It appends a dagger if CPU utilization exceeded
// 80%.
func (m *publishedResults) formatStallTime(recipe, system string) string {
	text := formatTwoDigits(medianOf(m.metric(recipe, "lost").values(system))) + " s"
	if medianOf(m.metric(recipe, "busy cores").values(system)) > 80 {
		text += "†"
	}
	return text
}

// The README quotes the whole run of this recipe. bench/recipes/waits.py sets the number and the length of its steps.
const (
	headlineRecipe      = "wait-imagefolder-sshfs"
	headlineSteps       = 64
	headlineStepSeconds = 0.05
)

// wholeRunSeconds returns the time of a system's waits and steps in headlineRecipe.
func (m *publishedResults) wholeRunSeconds(system string) float64 {
	return medianOf(m.metric(headlineRecipe, "lost").values(system)) + headlineSteps*headlineStepSeconds
}

// wholeRunSpeedup returns the median of the rounds' ratios of tuned PyTorch's whole run to shardfeed's.
func (m *publishedResults) wholeRunSpeedup() float64 {
	const stepSeconds = headlineSteps * headlineStepSeconds
	waits := m.metric(headlineRecipe, "lost")
	theirs := waits.values(m.tunedPyTorch(headlineRecipe))
	var ratios []float64
	for round, ours := range waits.values("shardfeed") {
		ratios = append(ratios, (theirs[round]+stepSeconds)/(ours+stepSeconds))
	}
	return medianOf(ratios)
}

func (m *publishedResults) wholeRunSentence() string {
	ours, pyTorch := m.wholeRunSeconds("shardfeed"), m.wholeRunSeconds(m.tunedPyTorch(headlineRecipe))
	return fmt.Sprintf("A ratio of waits is not a speedup: with its steps, the whole run of `ImageFolder` on sshfs takes "+
		"%.1f s with shardfeed, %.1f s with tuned PyTorch (a speedup of %s×), and %.1f s with Grain.\n",
		ours, pyTorch, formatTwoDigits(m.wholeRunSpeedup()), m.wholeRunSeconds("Grain"))
}

// stallTable returns a Markdown table of waits, with a row for each slow-storage benchmark and a column for each
// loader.
func (m *publishedResults) stallTable() string {
	table := tableHeader("Workload", "shardfeed", "PyTorch, 4 workers", "PyTorch, tuned", "Grain, tuned",
		"PyTorch, thread pool", "Recipe")
	for _, row := range stallRows {
		recipe := "`" + row.recipe + "`"
		cells := []string{row.workload}
		for _, system := range []string{"shardfeed", fourWorkers, m.tunedPyTorch(row.recipe), "Grain", threadPool} {
			cell := ""
			if m.hasResult(row.recipe, system) {
				cell = m.formatStallTime(row.recipe, system)
			}
			cells = append(cells, cell)
		}
		table += tableRow(append(cells, recipe)...)
	}
	return table
}

// drawStallChart draws the bar chart of the time spent waiting for data.
func (m *publishedResults) drawStallChart() (png, svg []byte, err error) {
	var bars []chart.Bar
	for _, group := range []struct{ recipe, title, change string }{
		{"wait-imagefolder-sshfs", "ImageFolder", "only the import changes"},
		{"wait-ahead-sshfs", "Custom Dataset", "code change: read_ahead"},
		{"wait-tokens-sshfs", "Token files", "code change: use Loader"},
	} {
		if bars != nil {
			bars = append(bars, chart.Bar{}) // a gap between groups
		}
		systems := []string{"shardfeed", "Grain", m.tunedPyTorch(group.recipe)}
		if m.hasResult(group.recipe, threadPool) {
			systems = append(systems, threadPool)
		}
		for i, system := range systems {
			bar := m.metric(group.recipe, "lost").chartBar(system)
			bar.Label = formatTwoDigits(bar.Value) + " s"
			if i == 0 {
				bar.Group, bar.Note = group.title, group.change
			}
			bars = append(bars, bar)
		}
	}
	return chart.Draw([]chart.Panel{{Bars: bars}}, 1, 740, 48+22*float64(len(bars)),
		"Waiting for data on sshfs, 5 ms per request (shorter is better)",
		"Total of 64 steps, with startup. The images are tiny and padded. The peers' workers or threads are tuned.")
}
