package bench

import (
	"fmt"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// headlineTable returns the README's comparison with PyTorch.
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

	images := m.metric("imagefolder", "")
	others := images.competitors()
	i := slices.IndexFunc(others, func(s systemResult) bool { return s.Name == "DataLoader" })
	if i < 0 {
		t.Fatal("results.json does not compare imagefolder with PyTorch")
	}
	return table + tableRow("Python", "Decoding, cropping and flipping an `ImageFolder` from the page cache",
		images.formatMedian("shardfeed"), images.formatMedian("DataLoader"), formatTwoDigits(medianOf(others[i].Ratios))+"×")
}
