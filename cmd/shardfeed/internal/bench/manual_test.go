package bench

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

var (
	update   = flag.Bool("update", false, "rewrite the tables and charts of docs/reference/performance.md from results.json")
	measured = flag.String("from", "", "with -update: first replace results.json and overview.jsonl by the measurement in this directory")
	merged   = flag.String("merge", "", "with -update: first merge the recipes in this file of --results into results.json")
)

const referenceDir = "../../../../docs/reference"

// TestPerformancePage checks that the tables and charts in docs/reference/performance.md, and the numbers quoted in
// the README, match results.json and overview.jsonl.
func TestPerformancePage(t *testing.T) {
	expect := func(name string, want []byte) {
		if *update {
			requireNoError(t, os.WriteFile(filepath.Join(referenceDir, name), want, 0o666))
		} else if readText(t, referenceDir, name) != string(want) {
			t.Errorf("%s disagrees with the results; run this test with -update", filepath.Join("docs/reference", name))
		}
	}
	if *measured != "" {
		recipes, stages := gatherResults(t, *measured)
		expect("results.json", recipes)
		expect("overview.jsonl", stages)
	}
	if *merged != "" {
		expect("results.json", mergeResults(t, readText(t, referenceDir, "results.json"), readText(t, "", *merged)))
	}
	var m publishedResults
	requireNoError(t, json.Unmarshal([]byte(readText(t, referenceDir, "results.json")), &m))
	m.requireStallResults(t)
	overview, overviewOrigin := readPublishedOverview(t)

	for name, tables := range map[string]map[string]string{
		"performance.md": {
			"overview":   overviewSection(t, overview),
			"waits":      m.stallTable(),
			"whole run":  m.wholeRunSentence(),
			"dataloader": m.speedupTable(t, dataLoaderRows),
			"loader":     m.speedupTable(t, loaderRows),
			"slower":     m.speedupTable(t, slowerRows),
			"origins":    m.originList(overviewOrigin),
		},
		"../../README.md": {"headlines": m.headlineTable(t, overview)},
	} {
		expect(name, replaceTables(t, name, tables))
	}

	chartDir := t.TempDir()
	requireNoError(t, drawOverview(chartDir, overview))
	expect("overview.svg", []byte(readText(t, chartDir, "overview.svg")))
	_, svg, err := m.drawStallChart()
	requireNoError(t, err)
	expect("waits.svg", svg)
}

// overviewSection returns the report of --overview, without the notes whose benchmarks were not run.
func overviewSection(t *testing.T, results []suite.Result) string {
	var report strings.Builder
	requireNoError(t, printOverview(&report, results))
	lines := slices.Collect(strings.Lines(report.String()))
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return strings.HasSuffix(line, "was not measured.\n") }), "")
}

// replaceTables reads a Markdown file, and returns its text with the body of each "<!-- results: NAME -->" section
// replaced by tables[NAME].
func replaceTables(t *testing.T, file string, tables map[string]string) []byte {
	page := readText(t, referenceDir, file)
	for name, table := range tables {
		begin, end := "<!-- results: "+name+" -->\n\n", "\n<!-- end of results -->"
		before, rest, _ := strings.Cut(page, begin)
		_, after, ok := strings.Cut(rest, end)
		if !ok {
			t.Fatalf("%s has no section from %q to %q", file, begin, end)
		}
		page = before + begin + table + end + after
	}
	return []byte(page)
}

// speedupRow describes one row of a speedup table. peer is the loader to compare with, or "" for the fastest
// competitor.
type speedupRow struct{ recipe, figure, peer, work string }

var dataLoaderRows = []speedupRow{
	{"imagefolder", "", "DataLoader", "`ImageFolder`, random crop and flip"},
	{"shape-own", "CPU time", "", "a Dataset that calls `Image.open`"},
	{"shape-opencv", "CPU time", "", "OpenCV and albumentations"},
	{"tensors", "", "DataLoader", "`TensorDataset`"},
	{"dl-text", "", "", "a tokenizer as the collator"},
}

var loaderRows = []speedupRow{
	{"train", "", "", "JPEG images, random crop and flip"},
	{"columns", "", "", "shuffled rows of 40 columns"},
	{"pack", "", "", "mixing and packing tokens"},
	{"text", "", "", "streaming, tokenizing and packing text"},
}

var slowerRows = []speedupRow{
	{"dl-small", "", "", "784 floats per sample, without workers"},
	{"epoch-start", "CPU time", "", "starting workers for 2 images each"},
	{"tensors", "", "TurboLoader", "`TensorDataset`"},
	{"write-text", "", "", "`write` with JSON lines"},
	{"go-checkpoint-save", "", "", "saving a checkpoint in Go"},
	{"go-convert-parquet", "", "", "`shardfeed convert` with Parquet"},
}

// systemNames maps the loader names in results.json to the names displayed in the documentation.
var systemNames = map[string]string{
	"DataLoader":              "PyTorch",
	moreWorkers:               "PyTorch",
	threadPool:                "PyTorch + thread pool",
	"DALI":                    "DALI on the CPU",
	"datasets":                "Hugging Face datasets",
	"datasets on tables":      "Hugging Face datasets",
	"datasets on all cores":   "Hugging Face datasets",
	"datasets in one process": "Hugging Face datasets",
	"prepacked datasets":      "Hugging Face, prepacked",
}

func displayName(system string) string { return cmp.Or(systemNames[system], system) }

// competitors returns the results of the competing loaders, fastest first. It excludes variants of shardfeed.
func (f metricResult) competitors() []systemResult {
	systems := slices.DeleteFunc(slices.Clone(f.Systems), func(s systemResult) bool {
		return s.Ratios == nil || strings.HasPrefix(s.Name, "shardfeed") || s.Name == "the tokenizer alone"
	})
	slices.SortStableFunc(systems, func(a, b systemResult) int { return cmp.Compare(medianOf(a.Ratios), medianOf(b.Ratios)) })
	return systems
}

// formatMedian formats the given system's median with its unit, or returns "" if the system was not measured.
func (f metricResult) formatMedian(system string) string {
	values := f.values(system)
	switch {
	case values == nil:
		return ""
	case strings.HasSuffix(f.Unit, "/s"):
		return chart.FormatNumber(medianOf(values)) + " " + f.Unit
	case f.Figure == "CPU time":
		return formatTwoDigits(1000*medianOf(values)) + " ms CPU/sample"
	case medianOf(values) < 9.95:
		return fmt.Sprintf("%.1f %s", medianOf(values), f.Unit)
	}
	return fmt.Sprintf("%.0f %s", medianOf(values), f.Unit)
}

func (m *publishedResults) speedupTable(t *testing.T, rows []speedupRow) string {
	table := tableHeader("Workload", "shardfeed", "Compared with", "Speedup", "Range", "Recipe")
	for _, row := range rows {
		f := m.metric(row.recipe, row.figure)
		others := f.competitors()
		i := slices.IndexFunc(others, func(s systemResult) bool { return row.peer == "" || s.Name == row.peer })
		if i < 0 {
			t.Log("left out:", row.recipe, row.peer)
			continue
		}
		ratios := others[i].Ratios
		table += tableRow(row.work, f.formatMedian("shardfeed"), displayName(others[i].Name), formatTwoDigits(medianOf(ratios))+"×",
			formatTwoDigits(slices.Min(ratios))+"–"+formatTwoDigits(slices.Max(ratios)), "`"+row.recipe+"`")
	}
	return table
}

var pyTorchColor = chart.Color(5)

func (f metricResult) chartBar(system string) chart.Bar {
	bar := chart.Bar{Name: displayName(system), Value: medianOf(f.values(system)), Color: referenceColor}
	if system == "shardfeed" {
		bar.Color = shardfeedColor
	} else if strings.HasPrefix(bar.Name, "PyTorch") {
		bar.Color = pyTorchColor
	}
	return bar
}
