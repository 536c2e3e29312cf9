package bench

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
)

// publishedResults holds the benchmark results in docs/reference/results.json. The file has the format that --results
// writes, but omits error messages because they may contain local paths.
type publishedResults struct {
	Hardware string          `json:"hardware"`
	Recipes  []*recipeResult `json:"recipes"`
}

// recipeResult holds the results of one recipe, a benchmark that runs the same workload with several loaders.
type recipeResult struct {
	Name     string         `json:"name"`
	Hardware string         `json:"hardware,omitempty"` // set only if it differs from the file's hardware
	Commit   string         `json:"commit,omitempty"`   // the version of shardfeed that was measured
	Rows     []metricResult `json:"rows"`
	Searches map[string]struct {
		Version string `json:"version,omitempty"`
		Setting string `json:"setting,omitempty"`
		// Costs maps each setting that was tried during tuning to its measured cost.
		Costs map[string]float64 `json:"costs,omitempty"`
	} `json:"searches,omitempty"`
}

// requireCommit fails the test unless r was measured at a known commit with no local changes, so that it can be
// reproduced.
func (r *recipeResult) requireCommit(t *testing.T) {
	if r.Commit == "" || strings.HasSuffix(r.Commit, "-dirty") {
		t.Fatalf("the result of %s has no commit, or is from edited sources; measure it in a clean git clone", r.Name)
	}
}

// metricResult holds every loader's measurements of one metric, such as CPU time.
type metricResult struct {
	Figure  string         `json:"figure"`
	Unit    string         `json:"unit"`
	Systems []systemResult `json:"systems"`
}

// systemResult holds one loader's measurements, with one value per benchmark round. Ratios compares shardfeed with
// this loader; a ratio above 1 means that shardfeed was better.
type systemResult struct {
	Name   string    `json:"name"`
	Values []float64 `json:"values"`
	Ratios []float64 `json:"ratios,omitempty"`
}

// metric returns the named metric, such as "CPU time", of a benchmark recipe. It returns the zero value if shardfeed
// was not measured.
func (m *publishedResults) metric(recipe, figure string) metricResult {
	for _, r := range m.Recipes {
		for _, row := range r.Rows {
			if r.Name == recipe && row.Figure == figure && row.Systems[0].Name == "shardfeed" {
				return row
			}
		}
	}
	return metricResult{}
}

func (f metricResult) values(system string) []float64 {
	for _, s := range f.Systems {
		if s.Name == system {
			return s.Values
		}
	}
	return nil
}

// gatherResults reads the benchmark outputs recipes.json and go.jsonl in dir, which come from the same clone. It returns
// the contents of results.json and overview.jsonl. See bench/README.md for how to produce these files.
func gatherResults(t *testing.T, dir string) (recipes, stages []byte) {
	var m publishedResults
	requireNoError(t, json.Unmarshal([]byte(readText(t, dir, "recipes.json")), &m))
	for _, recipe := range m.Recipes {
		recipe.requireCommit(t)
	}
	const comment = "# Commit %s, on a virtual machine with %s, for the five stages.\n"
	return m.encode(t), append(fmt.Appendf(nil, comment, m.Recipes[0].Commit, m.Hardware), readText(t, dir, "go.jsonl")...)
}

// mergeResults merges the benchmark results in measuredJSON into storedJSON. A new result replaces a stored result
// with the same name.
func mergeResults(t *testing.T, storedJSON, measuredJSON string) []byte {
	var stored, measured publishedResults
	requireNoError(t, json.Unmarshal([]byte(storedJSON), &stored))
	requireNoError(t, json.Unmarshal([]byte(measuredJSON), &measured))
	for _, recipe := range measured.Recipes {
		recipe.requireCommit(t)
		if measured.Hardware != stored.Hardware {
			recipe.Hardware = measured.Hardware
		}
		if i := slices.IndexFunc(stored.Recipes, func(r *recipeResult) bool { return r.Name == recipe.Name }); i >= 0 {
			stored.Recipes[i] = recipe
		} else {
			stored.Recipes = append(stored.Recipes, recipe)
		}
	}
	return stored.encode(t)
}

// readPublishedOverview returns the results in overview.jsonl, which must cover every row of the overview's table,
// and the origin that the file's opening comment names.
func readPublishedOverview(t *testing.T) (results []suite.Result, from origin) {
	text := readText(t, referenceDir, "overview.jsonl")
	comment := regexp.MustCompile(`^# Commit (\w+), on a virtual machine with (.+), for (.+)\.\n`).FindStringSubmatch(text)
	if comment == nil {
		t.Fatal(`overview.jsonl must begin with "# Commit COMMIT, on a virtual machine with HARDWARE, for the five stages."`)
	}
	results, err := new(options).parseResults(strings.NewReader(text))
	requireNoError(t, err)
	for _, row := range overviewRows {
		if _, found := row.find(results); !found {
			t.Errorf("overview.jsonl has no result for %+v", row)
		}
	}
	return results, origin{commit: comment[1], hardware: comment[2], figures: []string{comment[3]}}
}

func TestMergeResults(t *testing.T) {
	stored := `{"hardware": "A", "recipes": [{"name": "again", "commit": "1"}, {"name": "kept", "commit": "1"}]}`
	measured := `{"hardware": "B", "recipes": [{"name": "new", "commit": "2"}, {"name": "again", "commit": "2"}]}`
	var m publishedResults
	requireNoError(t, json.Unmarshal(mergeResults(t, stored, measured), &m))
	var got []string
	for _, r := range m.Recipes {
		got = append(got, r.Name+" at "+r.Commit)
	}
	if want := []string{"again at 2", "kept at 1", "new at 2"}; !slices.Equal(got, want) {
		t.Errorf("merged recipes: got %q, want %q", got, want)
	}
	want := "- A virtual machine with B:\n  - Commit 3: the five stages.\n  - Commit 2: all other figures.\n" +
		"- A virtual machine with A:\n  - Commit 1: `kept`.\n"
	if got := m.originList(origin{hardware: "B", commit: "3", figures: []string{"the five stages"}}); got != want {
		t.Errorf("provenance: got %q, want %q", got, want)
	}
}

func (m *publishedResults) encode(t *testing.T) []byte {
	text, err := json.MarshalIndent(m, "", " ")
	requireNoError(t, err)
	return append(text, '\n')
}

func medianOf(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func readText(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	requireNoError(t, err)
	return string(text)
}

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
