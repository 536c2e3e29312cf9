package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
)

// stallRow describes one row of the tables about data stalls on slow storage.
type stallRow struct{ recipe, workload, storage string }

// stallRows lists the benchmarks that measure data stalls on slow storage, in table order.
var stallRows = []stallRow{
	{"wait-imagefolder-sshfs", "`ImageFolder`", "sshfs"},
	{"wait-imagefolder-rclone", "`ImageFolder`", "rclone"},
	{"wait-imagefolder", "`ImageFolder`", "simulated mount"},
	{"wait-own-sshfs", "Custom Dataset, unmodified", "sshfs"},
	{"wait-ahead-sshfs", "Custom Dataset with `read_ahead`", "sshfs"},
	{"wait-ahead-http", "Custom Dataset with `read_ahead`", "HTTP"},
	{"wait-ahead-photos-sshfs", "Full-size images with `read_ahead`", "sshfs"},
	{"wait-ahead-photos-s3", "Full-size images with `read_ahead`", "S3"},
	{"wait-tokens-sshfs", "Token files", "sshfs"},
	{"wait-tokens-rclone", "Token files", "rclone"},
	{"wait-tokens", "Token files", "simulated mount"},
	{"wait-parquet-sshfs", "Parquet files", "sshfs"},
	{"wait-parquet-local", "0.5 GB of Parquet", "local disk"},
	{"wait-parquet-large", "3 GB of Parquet", "local disk"},
}

// These are the names of systems in results.json.
const (
	fourWorkers = "DataLoader"
	moreWorkers = "DataLoader at its best"
	threadPool  = "DataLoader with a thread pool"
	interleaved = "shardfeed interleaved"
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
		if row.recipe == "wait-parquet-large" {
			systems = append(systems, interleaved)
		}
		for _, system := range systems {
			for _, figure := range []string{"lost", "busy cores", "memory"} {
				m.mustFormatMedian(t, row.recipe, figure, system) // fails the test if the result is missing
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

// memorySentences summarizes the memory that each loader added in the slow-storage benchmarks.
func (m *publishedResults) memorySentences() string {
	var ranges, wins []string
	for _, loader := range []struct{ name, system string }{
		{"shardfeed", "shardfeed"}, {"PyTorch with 4 workers", fourWorkers}, {"tuned PyTorch", moreWorkers},
		{"Grain", "Grain"}, {"the thread pool", threadPool},
	} {
		var megabytes []float64
		numSmaller := 0
		for _, row := range stallRows {
			system := loader.system
			if system == moreWorkers {
				system = m.tunedPyTorch(row.recipe)
			}
			if !m.hasResult(row.recipe, system) {
				continue
			}
			memory := m.metric(row.recipe, "memory")
			added := medianOf(memory.values(system))
			megabytes = append(megabytes, added)
			if added < medianOf(memory.values("shardfeed")) {
				numSmaller++
			}
		}
		ranges = append(ranges, fmt.Sprintf("%.0f–%.0f MB for %s", slices.Min(megabytes), slices.Max(megabytes), loader.name))
		if loader.system != "shardfeed" {
			wins = append(wins, fmt.Sprintf("%d of %d for %s", numSmaller, len(megabytes), loader.name))
		}
	}
	return "The memory that these runs added, with worker processes but without memory-mapped files, was " + joinWithAnd(ranges) +
		". The number of workloads in which another loader needed less than shardfeed was " + joinWithAnd(wins) + ".\n"
}

// stallTable returns a Markdown table of waits, with a row for each slow-storage benchmark and a column for each
// loader.
func (m *publishedResults) stallTable() string {
	table := tableHeader("Workload", "Storage", "shardfeed", "PyTorch, 4 workers", "PyTorch, tuned", "Grain, tuned",
		"PyTorch, thread pool", "Recipe")
	for _, row := range stallRows {
		recipe := "`" + row.recipe + "`"
		cells := []string{row.workload, row.storage}
		for _, system := range []string{"shardfeed", fourWorkers, m.tunedPyTorch(row.recipe), "Grain", threadPool} {
			cell := ""
			if m.hasResult(row.recipe, system) {
				cell = m.formatStallTime(row.recipe, system)
			}
			cells = append(cells, cell)
		}
		table += tableRow(append(cells, recipe)...)
		if m.hasResult(row.recipe, interleaved) {
			workload := row.workload + " with `order=\"interleaved\"`"
			table += tableRow(workload, row.storage, m.formatStallTime(row.recipe, interleaved), "", "", "", "", recipe)
		}
	}
	return table
}

// tunedSetting returns the number of workers or threads that a competing loader used in a benchmark recipe, and the
// num_proc argument passed to Hugging Face datasets. Either may be empty.
func (m *publishedResults) tunedSetting(recipe, system string) (count, numProc string) {
	if system == fourWorkers {
		return "4", ""
	}
	for _, r := range m.Recipes {
		if r.Name == recipe {
			_, values, _ := strings.Cut(r.Searches[system].Setting, "=") // as in "workers=2, num_proc=4"
			count, numProc, _ = strings.Cut(values, ", num_proc=")
		}
	}
	return count, numProc
}

// settingsTable returns a Markdown table of the tuned PyTorch and Grain settings for each slow-storage benchmark.
func (m *publishedResults) settingsTable() string {
	table := tableHeader("Workload", "Storage", "PyTorch workers", "PyTorch `num_proc`", "Grain threads", "Grain `num_proc`", "Recipe")
	for _, row := range stallRows {
		workers, torchNumProc := m.tunedSetting(row.recipe, m.tunedPyTorch(row.recipe))
		threads, grainNumProc := m.tunedSetting(row.recipe, "Grain")
		table += tableRow(row.workload, row.storage, workers, torchNumProc, threads, grainNumProc, "`"+row.recipe+"`")
	}
	return table
}

// drawStallChart draws the README's bar chart of the time spent waiting for data.
func (m *publishedResults) drawStallChart(*testing.T) (png, svg []byte, err error) {
	var bars []chart.Bar
	for _, group := range []struct{ recipe, title, change string }{
		{"wait-imagefolder-sshfs", "ImageFolder", "only the import changes"},
		{"wait-own-sshfs", "Custom Dataset", "unmodified"},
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
		"Total of 64 steps, with startup. Most images are tiny and padded. The peers' workers or threads are tuned.")
}
