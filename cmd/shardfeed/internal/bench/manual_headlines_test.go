package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/bench"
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

// headlineTable returns the README's table, which compares three Go and three Python results with PyTorch.
func (m *publishedResults) headlineTable(t *testing.T, overview []bench.Result) string {
	table := tableHeader("API", "Benchmark", "shardfeed", "PyTorch", "Speedup")
	for _, row := range []overviewRow{
		{title: "Reshuffling 100 million samples, on one of 8 ranks", measure: "reshuffle/epoch", workload: "100000000 samples"},
		{title: "Loading and resizing JPEG images, against Pillow in PyTorch", measure: "load/loader", workload: "jpeg"},
		{title: "Training a small MLP with DDP on 2 CPU ranks", measure: "ddp", workload: "mnist, 2 ranks"},
	} {
		row.peer = "torch"
		r, found := row.find(overview)
		if !found {
			t.Fatalf("overview.jsonl has no result for %+v", row)
		}
		table += tableRow("Go", row.title, formatQuantity(r.Value, r.Unit), formatQuantity(r.AgainstValue, r.Unit), formatTwoDigits(r.Ratio)+"×")
	}

	const folder = "wait-imagefolder-sshfs"
	stalls := m.metric(folder, "lost")
	ourWait, theirWait := medianOf(stalls.values("shardfeed")), medianOf(stalls.values(m.tunedPyTorch(folder)))
	table += tableRow("Python", "Waiting for an I/O-bound `ImageFolder` on sshfs",
		formatTwoDigits(ourWait)+" s", formatTwoDigits(theirWait)+" s", formatTwoDigits(theirWait/ourWait)+"×")

	medianRow := func(title string, speedups []float64) string {
		return tableRow("Python", fmt.Sprintf(title, len(speedups)), "", "", formatTwoDigits(medianOf(speedups))+"×")
	}
	images, otherData := m.speedups(t)
	return table + medianRow("The median of %d image workloads, by CPU time", images) +
		medianRow("The median of %d workloads without images", otherData)
}
