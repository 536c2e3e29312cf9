package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// imageRecipes returns the names of the image-loading benchmarks, which are prefixed with "shape-".
func (m *publishedResults) imageRecipes() (recipes []string) {
	for _, r := range m.Recipes {
		if strings.HasPrefix(r.Name, "shape-") {
			recipes = append(recipes, r.Name)
		}
	}
	return recipes
}

// speedups returns the median speedup over PyTorch's DataLoader for each image workload, and for each workload
// without images.
func (m *publishedResults) speedups(t *testing.T) (images, otherData []float64) {
	overPyTorch := func(recipe, figure string) float64 {
		others := m.metric(recipe, figure).competitors()
		i := slices.IndexFunc(others, func(s systemResult) bool { return s.Name == "DataLoader" })
		if i < 0 {
			t.Fatalf("results.json does not compare %s with PyTorch", recipe)
		}
		return medianOf(others[i].Ratios)
	}
	for _, recipe := range m.imageRecipes() {
		images = append(images, overPyTorch(recipe, "CPU time"))
	}
	for _, row := range otherDataRows {
		if row.peer == "" || row.peer == "DataLoader" {
			otherData = append(otherData, overPyTorch(row.recipe, row.figure))
		}
	}
	return images, otherData
}

func (m *publishedResults) medianSpeedupTable(t *testing.T) string {
	row := func(data string, speedups []float64) string {
		return tableRow(data, fmt.Sprint(len(speedups)), formatTwoDigits(medianOf(speedups))+"×",
			formatTwoDigits(slices.Min(speedups))+"×", formatTwoDigits(slices.Max(speedups))+"×")
	}
	images, otherData := m.speedups(t)
	return tableHeader("Data", "Workloads", "Median speedup over PyTorch", "Lowest", "Highest") +
		row("Images", images) + row("Other data", otherData)
}

// headlineTable returns the README's comparison with PyTorch: a table, and a sentence about the Python DataLoader's
// median speedups.
func (m *publishedResults) headlineTable(t *testing.T, overview []suite.Result) string {
	table := tableHeader("API", "Benchmark", "shardfeed", "PyTorch", "Speedup")
	for _, row := range []overviewRow{
		{title: "Decoding and resizing JPEG images, against PyTorch's fastest CPU decoder", measure: "load/loader", workload: "jpeg"},
		{title: "Listing one of 8 ranks' shuffled share of 100 million samples, once per epoch", measure: "reshuffle/epoch", workload: "100000000 samples"},
		{title: "Training a small MLP with 128 samples per CPU rank, each system on its faster of 1 or 2 ranks", measure: "ddp", workload: bestRankCount},
	} {
		row.peer = "torch"
		r, found := row.find(overview)
		if !found {
			t.Fatalf("overview.jsonl has no result for %+v", row)
		}
		table += tableRow("Go", row.title, formatQuantity(r.Value, r.Unit), formatQuantity(r.AgainstValue, r.Unit), formatTwoDigits(r.Ratio)+"×")
	}

	ours, theirs := m.wholeRunSeconds("shardfeed"), m.wholeRunSeconds(m.tunedPyTorch(headlineRecipe))
	title := fmt.Sprintf("Running %d simulated steps of %.0f ms on an `ImageFolder` over sshfs, against PyTorch's best worker count",
		headlineSteps, 1000*headlineStepSeconds)
	table += tableRow("Python", title, formatTwoDigits(ours)+" s", formatTwoDigits(theirs)+" s", formatTwoDigits(m.wholeRunSpeedup())+"×")

	images, otherData := m.speedups(t)
	return table + fmt.Sprintf("\nIn Python, the `DataLoader`'s median speedup over PyTorch's is %s× on %d image workloads, "+
		"by CPU time, and %s× on %d workloads without images.\n",
		formatTwoDigits(medianOf(images)), len(images), formatTwoDigits(medianOf(otherData)), len(otherData))
}
