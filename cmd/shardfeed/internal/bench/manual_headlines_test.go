package bench

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// imageRecipes returns the names of the image-loading benchmarks, which are prefixed with "shape-".
func (m *manualResults) shapes() (recipes []string) {
	for _, r := range m.Recipes {
		if strings.HasPrefix(r.Name, "shape-") {
			recipes = append(recipes, r.Name)
		}
	}
	return recipes
}

// speedups returns the median speedup over PyTorch's DataLoader for each image workload, and for each workload
// without images.
func (m *manualResults) speedups(t *testing.T) (images, otherData []float64) {
	overPyTorch := func(recipe, figure string) float64 {
		others := m.figure(recipe, figure).others()
		i := slices.IndexFunc(others, func(s systemResult) bool { return s.Name == "DataLoader" })
		if i < 0 {
			t.Fatalf("results.json does not compare %s with PyTorch", recipe)
		}
		return medianOf(others[i].Ratios)
	}
	for _, recipe := range m.shapes() {
		images = append(images, overPyTorch(recipe, "CPU time"))
	}
	for _, row := range otherDataRows {
		if row.peer == "" || row.peer == "DataLoader" {
			otherData = append(otherData, overPyTorch(row.recipe, row.figure))
		}
	}
	return images, otherData
}

func (m *manualResults) medianTable(t *testing.T) string {
	row := func(data string, speedups []float64) string {
		return tableRow(data, fmt.Sprint(len(speedups)), twoDigits(medianOf(speedups))+"×",
			twoDigits(slices.Min(speedups))+"×", twoDigits(slices.Max(speedups))+"×")
	}
	images, otherData := m.speedups(t)
	return tableHead("Data", "Workloads", "Median speedup over PyTorch", "Lowest", "Highest") +
		row("Images", images) + row("Other data", otherData)
}

// checkHeadlines checks that the performance numbers quoted in the README match the results. The -update flag does
// not rewrite these numbers.
func (m *manualResults) checkHeadlines(t *testing.T) {
	const folder = "wait-imagefolder-sshfs"
	waited := func(system string) string { return twoDigits(medianOf(m.figure(folder, "lost").values(system))) }
	images, otherData := m.speedups(t)
	readme := readText(t, referenceDir, "../../README.md")
	for _, headline := range []string{
		fmt.Sprintf("waited %s s, against %s s", waited("shardfeed"), waited(m.tunedPyTorch(folder))),
		fmt.Sprintf("Across %d image workloads, shardfeed loads [a median of %s times", len(images), twoDigits(medianOf(images))),
		fmt.Sprintf("Across %d such workloads, the [median speedup is %s×", len(otherData), twoDigits(medianOf(otherData))),
	} {
		if !strings.Contains(readme, headline) {
			t.Errorf("README.md disagrees with the results; edit it to say %q", headline)
		}
	}
}
