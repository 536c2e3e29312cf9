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

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/chart"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

var (
	update   = flag.Bool("update", false, "rewrite the tables and charts of docs/reference/performance.md from results.json")
	measured = flag.String("from", "", "with -update: first replace results.json by the measurement in this directory, and draw PNG files there")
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
		expect("results.json", gatherResults(t, *measured))
	}
	if *merged != "" {
		expect("results.json", mergeResults(t, readText(t, referenceDir, "results.json"), readText(t, "", *merged)))
	}
	var m publishedResults
	requireNoError(t, json.Unmarshal([]byte(readText(t, referenceDir, "results.json")), &m))
	m.requireStallResults(t)
	overview, overviewOrigin := readPublishedOverview(t)
	var overviewTable strings.Builder
	requireNoError(t, printOverview(&overviewTable, overview))

	for name, tables := range map[string]map[string]string{
		"performance.md": {
			"overview":   overviewTable.String(),
			"waits":      m.stallTable(),
			"whole run":  m.wholeRunSentence(),
			"memory":     m.memorySentences(),
			"pace":       m.featureTable(t),
			"shared":     m.sharedMemoryTable(t),
			"restart":    m.restartTable(t),
			"medians":    m.medianSpeedupTable(t),
			"images":     m.speedupTable(t, imageRows),
			"other data": m.speedupTable(t, otherDataRows),
			"loader":     m.speedupTable(t, loaderRows),
			"go":         m.speedupTable(t, goRows),
			"operations": m.speedupTable(t, operationRows),
			"origins":    m.originList(overviewOrigin),
		},
		"../../README.md":       {"headlines": m.headlineTable(t, overview)},
		"../../bench/README.md": {"settings": m.settingsTable()},
	} {
		expect(name, replaceTables(t, name, tables))
	}

	chartDir := t.TempDir()
	requireNoError(t, drawOverview(chartDir, overview))
	expect("overview.svg", []byte(readText(t, chartDir, "overview.svg")))
	for name, draw := range map[string]func(*testing.T) ([]byte, []byte, error){"waits": m.drawStallChart, "recipes": m.drawThroughputChart} {
		png, svg, err := draw(t)
		requireNoError(t, err)
		expect(name+".svg", svg)
		if *measured != "" {
			requireNoError(t, os.WriteFile(filepath.Join(*measured, name+".png"), png, 0o666))
		}
	}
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

var imageRows = []speedupRow{
	{"imagefolder", "", "DataLoader", "JPEG images, random resized crop and flip"},
	{"shape-timm", "CPU time", "", "timm's augmentation"},
	{"shape-own", "CPU time", "", "a Dataset that calls `Image.open`"},
	{"shape-processor", "CPU time", "", "an image processor of transformers"},
	{"shape-decode", "CPU time", "", "a Dataset that calls `decode_image`"},
	{"shape-opencv", "CPU time", "", "OpenCV and albumentations"},
	{"shape-small-views", "CPU time", "", "small images, blurred as tensors"},
	{"epoch-start", "CPU time", "", "starting 4 workers that load 2 images each"},
	{"epoch-start-32", "CPU time", "", "starting 4 workers that load 32 images each"},
}

var otherDataRows = []speedupRow{
	{"tensors", "", "DataLoader", "a TensorDataset"},
	{"tensors", "", "TurboLoader", "a TensorDataset"},
	{"dl-large", "", "", "samples of 3×224×224 floats"},
	{"dl-small", "", "", "samples of 784 floats, without workers"},
	{"dl-stream", "", "", "an IterableDataset of 784 floats"},
	{"dl-text", "", "", "a tokenizer as the collator"},
	{"own-text", "CPU time", "", "a Dataset that looks up words"},
	{"own-audio", "CPU time", "", "a Dataset that decodes FLAC"},
}

var loaderRows = []speedupRow{
	{"train", "", "", "JPEG images, random resized crop and flip"},
	{"s3", "first epoch", "", "JPEG images from S3, first epoch"},
	{"files", "first batch", "", "the first batch from 200,000 image files"},
	{"pack", "", "", "mixing and packing tokenized documents"},
	{"columns", "", "", "shuffled rows of 40 columns"},
	{"csv", "", "", "decoding CSV"},
	{"clicks-hash", "first epoch", "", "CPU time for hashed click logs, first epoch"},
	{"clicks-hash", "later epoch", "", "CPU time for hashed click logs, later epochs"},
	{"clicks-category", "first epoch", "", "CPU time for click logs with categories, first epoch"},
	{"clicks-category", "later epoch", "", "CPU time for click logs with categories, later epochs"},
	{"parquet-tokens", "", "", "decoding token lists"},
	{"parquet-chats", "", "", "decoding chats"},
	{"text", "", "", "filtering, tokenizing and packing text"},
	{"text-free", "", "", "streaming text with a tokenizer that costs nothing"},
	{"pack-images", "", "PyTorch with workers", "packing chats with images; PyTorch pads them"},
	{"pack-images", "", "PyTorch without workers", "packing chats with images; PyTorch pads them"},
	{"write-photos", "", "", "filtering Parquet files of images"},
	{"write-text", "", "", "filtering and splitting JSON lines"},
}

var goRows = []speedupRow{
	{recipe: "load/loader, mnist, memcpy", work: "shuffled MNIST rows"},
	{recipe: "load/loader, tokens, memcpy", work: "shuffled rows of 8 KiB"},
	{recipe: "load/loader, ragged, memcpy", work: "shuffled rows of 64 B to 8 KiB"},
	{recipe: "structs, numbers, parquet-go", work: "cached Parquet rows as shuffled structs of numbers"},
	{recipe: "structs, text, parquet-go", work: "cached Parquet rows as shuffled structs with strings and lists"},
	{recipe: "structs, chats, parquet-go", work: "cached Parquet rows as shuffled structs with lists of chat messages"},
	{recipe: "structs, boxes, parquet-go", work: "cached Parquet rows as shuffled structs with lists of numeric structs"},
}

var operationRows = []speedupRow{
	{recipe: "go-resnet18-training", work: "a training step of ResNet-18 on 8 images"},
	{recipe: "go-resnet18-inference", work: "ResNet-18 inference on 8 images"},
	{recipe: "go-mlp-row", work: "MLP inference on one row"},
	{recipe: "go-max-pool", work: "3×3 max pooling, forward and backward"},
	{recipe: "go-progressive-jpeg", work: "progressive JPEG images, center crop"},
	{recipe: "go-small-png", work: "32×32 PNG images"},
	{recipe: "go-weighted-order", work: "a weighted order of 5M samples"},
	{recipe: "go-bucketed-order", work: "a bucketed order of 2M samples"},
	{recipe: "go-large-rows", work: "`pipeline.Own` with rows of 150 KB"},
	{recipe: "go-checkpoint-save", work: "saving a checkpoint of 80 MB"},
	{recipe: "go-checkpoint-load", work: "loading a checkpoint of 80 MB"},
	{recipe: "go-convert-parquet", work: "`shardfeed convert` of 200,000 Parquet rows"},
}

// systemNames maps the loader names in results.json to the names displayed in the documentation.
var systemNames = map[string]string{
	"DataLoader":              "PyTorch",
	moreWorkers:               "PyTorch",
	threadPool:                "PyTorch + thread pool",
	"ImageFolder":             "PyTorch",
	"DALI":                    "DALI on the CPU",
	"Streaming":               "MosaicML Streaming",
	"datasets":                "Hugging Face datasets",
	"datasets on tables":      "Hugging Face datasets",
	"datasets on all cores":   "Hugging Face datasets",
	"datasets in one process": "Hugging Face datasets",
	"datasets on rows":        "Hugging Face datasets",
	"prepacked datasets":      "Hugging Face, prepacked",
	"memcpy":                  "`memcpy` on one core",
	"parquet-go":              "parquet-go, unshuffled",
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

// formatOverhead formats the extra time that shardfeed takes compared with competitor, or returns "" if shardfeed is
// not slower.
func (f metricResult) formatOverhead(competitor systemResult) string {
	ratio := medianOf(competitor.Ratios)
	if ratio >= 0.995 {
		return ""
	}
	seconds, each := medianOf(f.values("shardfeed")), ""
	if things, isSpeed := strings.CutSuffix(f.Unit, "/s"); isSpeed {
		seconds, each = 1/seconds, "/"+strings.TrimSuffix(things, "s")
	} else if f.Figure == "CPU time" {
		each = "/sample"
	}
	if each == "/GB" {
		seconds, each = seconds*1024/1e9, "/KiB"
	}
	switch seconds *= 1 - ratio; {
	case seconds >= 0.1:
		return formatTwoDigits(seconds) + " s" + each
	case seconds >= 1e-3:
		return formatTwoDigits(1e3*seconds) + " ms" + each
	}
	return formatTwoDigits(1e6*seconds) + " µs" + each
}

func (m *publishedResults) speedupTable(t *testing.T, rows []speedupRow) string {
	head := []string{"Workload", "shardfeed", "Compared with", "Speedup", "Range", "Overhead"}
	hasRecipes := !slices.Equal(rows, goRows) // --recipes does not accept the names of Go benchmarks.
	if hasRecipes {
		head = append(head, "Recipe")
	}
	table := tableHeader(head...)
	for _, row := range rows {
		f := m.metric(row.recipe, row.figure)
		others := f.competitors()
		i := slices.IndexFunc(others, func(s systemResult) bool { return row.peer == "" || s.Name == row.peer })
		if i < 0 {
			t.Log("left out:", row.recipe, row.peer)
			continue
		}
		ratios := others[i].Ratios
		cells := []string{
			row.work, f.formatMedian("shardfeed"), displayName(others[i].Name), formatTwoDigits(medianOf(ratios)) + "×",
			formatTwoDigits(slices.Min(ratios)) + "–" + formatTwoDigits(slices.Max(ratios)), f.formatOverhead(others[i]),
		}
		if hasRecipes {
			cells = append(cells, "`"+row.recipe+"`")
		}
		table += tableRow(cells...)
	}
	return table
}

// featureRow describes a table row that compares data stalls with and without a feature.
type featureRow struct{ recipe, data, feature, with, without string }

var featureRows = []featureRow{
	{"wait-go-8", "1 % slow samples in Go, 8 ranks", "automatic prefetch", "shardfeed", "shardfeed with Prefetch 32"},
	{"wait-slow-samples", "1 % slow samples in Python", "`num_workers=\"auto\"`", `shardfeed DataLoader with "auto"`, "shardfeed DataLoader with 4 workers"},
	{"wait-opening", "a Dataset that opens tiny files on the simulated mount", "`num_workers=\"auto\"`", "shardfeed", "shardfeed with 4 workers"},
	{"wait-epochs", "epochs of 24 steps", "`Loader(overlap_epochs=True)`", "shardfeed", "shardfeed without overlap_epochs"},
	{"wait-epochs", "epochs of 24 steps", "`DataLoader.batches()`", "shardfeed DataLoader with batches()", "shardfeed DataLoader without batches()"},
}

// featureTable returns a Markdown table of the data stalls with and without each feature in featureRows.
func (m *publishedResults) featureTable(t *testing.T) string {
	table := tableHeader("Workload", "Feature", "With the feature", "Without it", "PyTorch, 4 workers", "Recipe")
	for _, row := range featureRows {
		wait := m.metric(row.recipe, "wait")
		if wait.Systems == nil {
			t.Log("left out:", row.recipe)
			continue
		}
		with, without := m.mustFormatMedian(t, row.recipe, "wait", row.with), m.mustFormatMedian(t, row.recipe, "wait", row.without)
		table += tableRow(row.data, row.feature, with, without, wait.formatMedian("DataLoader"), "`"+row.recipe+"`")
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

func (m *publishedResults) drawThroughputChart(t *testing.T) (png, svg []byte, err error) {
	var panels []chart.Panel
	height := 0.0
	for _, row := range []struct{ recipe, title string }{
		{"imagefolder", "JPEG images, random crop and flip"},
		{"columns", "Shuffled rows of 40 columns"},
		{"pack", "Mixing and packing tokenized documents"},
		{"text-free", "Streaming text, without a tokenizer's cost"},
		{"pack-images", "Chats with images, Qwen2-VL's processor"},
		{"write-text", "Filtering and writing text"},
	} {
		f := m.metric(row.recipe, "")
		if f.Systems == nil {
			continue
		}
		panel := chart.Panel{Title: row.title, X: chart.Axis{Label: f.Unit}, Bars: []chart.Bar{f.chartBar("shardfeed")}}
		for _, system := range f.competitors() {
			// If a library was measured in several configurations, show only the fastest.
			bar := f.chartBar(system.Name)
			if !slices.ContainsFunc(panel.Bars, func(b chart.Bar) bool { return b.Name == bar.Name }) {
				panel.Bars = append(panel.Bars, bar)
			}
		}
		panels = append(panels, panel)
		height = max(height, panel.Height())
	}
	if panels == nil {
		t.Fatal("results.json has no recipe of the chart of speeds")
	}
	return chart.Draw(panels, 2, 400, height, "The speed of shardfeed and other loaders in Python",
		"Longer is better. The loaders of each panel ran on the same machine.")
}
