package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"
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

// checkHeadlines checks that the performance numbers quoted in the README match the results. The -update flag does
// not rewrite these numbers.
func (m *publishedResults) checkHeadlines(t *testing.T) {
	const folder = "wait-imagefolder-sshfs"
	waited := func(system string) string { return formatTwoDigits(medianOf(m.metric(folder, "lost").values(system))) }
	images, otherData := m.speedups(t)
	readme := readText(t, referenceDir, "../../README.md")
	for _, headline := range []string{
		fmt.Sprintf("waited %s s, against %s s", waited("shardfeed"), waited(m.tunedPyTorch(folder))),
		fmt.Sprintf("Across %d image workloads, shardfeed loads [a median of %s times", len(images), formatTwoDigits(medianOf(images))),
		fmt.Sprintf("Across %d such workloads, the [median speedup is %s×", len(otherData), formatTwoDigits(medianOf(otherData))),
	} {
		if !strings.Contains(readme, headline) {
			t.Errorf("README.md disagrees with the results; edit it to say %q", headline)
		}
	}
}
