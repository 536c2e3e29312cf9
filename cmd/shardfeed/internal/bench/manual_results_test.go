package bench

import (
	"cmp"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/bench"
)

// manualResults is docs/reference/results.json. It has the format of --results, without the messages
// of failed systems, since those may name paths. The Go measures are stored as further recipes.
type manualResults struct {
	Hardware string          `json:"hardware"`
	Recipes  []*recipeResult `json:"recipes"`
}

type recipeResult struct {
	Name     string         `json:"name"`
	Hardware string         `json:"hardware,omitempty"` // set only if it differs from the file's hardware
	Rows     []figureResult `json:"rows"`
	Searches map[string]struct {
		Version string `json:"version,omitempty"`
		Setting string `json:"setting,omitempty"`
		// Costs has what each setting cost in the search.
		Costs map[string]float64 `json:"costs,omitempty"`
	} `json:"searches,omitempty"`
}

type figureResult struct {
	Figure  string         `json:"figure"`
	Unit    string         `json:"unit"`
	Systems []systemResult `json:"systems"`
}

// systemResult has a value for each round. Its ratios say how many times as good shardfeed was.
type systemResult struct {
	Name   string    `json:"name"`
	Values []float64 `json:"values"`
	Ratios []float64 `json:"ratios,omitempty"`
}

// figure returns a figure of a recipe. It has no systems unless shardfeed was measured.
func (m *manualResults) figure(recipe, figure string) figureResult {
	for _, r := range m.Recipes {
		for _, row := range r.Rows {
			if r.Name == recipe && row.Figure == figure && row.Systems[0].Name == "shardfeed" {
				return row
			}
		}
	}
	return figureResult{}
}

func (f figureResult) values(system string) []float64 {
	for _, s := range f.Systems {
		if s.Name == system {
			return s.Values
		}
	}
	return nil
}

// addRound adds one run of a Go measure.
func (m *manualResults) addRound(r bench.Result) {
	peer, _, _ := strings.Cut(r.Against, " ") // A version and a setting may follow.
	name := r.Measure + ", " + r.Workload + ", " + peer
	if m.figure(name, "").Systems == nil {
		row := figureResult{Unit: r.Unit, Systems: []systemResult{{Name: "shardfeed"}, {Name: peer}}}
		m.Recipes = append(m.Recipes, &recipeResult{Name: name, Rows: []figureResult{row}})
	}
	systems := m.figure(name, "").Systems
	systems[0].Values = append(systems[0].Values, r.Value)
	systems[1].Values = append(systems[1].Values, r.AgainstValue)
	systems[1].Ratios = append(systems[1].Ratios, r.Ratio)
}

// gatherResults joins the three files of a measurement, which bench/README.md describes.
func gatherResults(t *testing.T, dir string) []byte {
	var m manualResults
	noError(t, json.Unmarshal([]byte(readText(t, dir, "recipes.json")), &m))
	for r, err := range bench.Read(strings.NewReader(readText(t, dir, "go.jsonl"))) {
		noError(t, err)
		m.addRound(r)
	}
	line := regexp.MustCompile(`BenchmarkStructs/(numbers|text).*\s(\S+) rows/s\s+(\S+) speedup`)
	for _, match := range line.FindAllStringSubmatch(readText(t, dir, "structs.txt"), -1) {
		speed, err := strconv.ParseFloat(match[2], 64)
		noError(t, err)
		ratio, err := strconv.ParseFloat(match[3], 64)
		noError(t, err)
		m.addRound(bench.Result{
			Measure: "structs", Workload: match[1], Value: speed, Unit: "rows/s",
			Against: "parquet-go", AgainstValue: speed / ratio, Ratio: ratio,
		})
	}
	return m.encode(t)
}

// mergeResults replaces the stored recipes that were measured again, and appends the new ones.
func mergeResults(t *testing.T, storedJSON, measuredJSON string) []byte {
	var stored, measured manualResults
	noError(t, json.Unmarshal([]byte(storedJSON), &stored))
	noError(t, json.Unmarshal([]byte(measuredJSON), &measured))
	for _, recipe := range measured.Recipes {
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

// hardwareText says which machine the rows of the page are from.
func (m *manualResults) hardwareText() string {
	exceptions := map[string][]string{}
	for _, r := range m.Recipes {
		if r.Hardware != "" {
			exceptions[r.Hardware] = append(exceptions[r.Hardware], r.Name)
		}
	}
	text := "Unless noted, each row is from an idle virtual machine with " + m.Hardware + "."
	for _, hardware := range slices.Sorted(maps.Keys(exceptions)) {
		text += " The rows of " + describeRows(exceptions[hardware]) + " are from one with " + hardware + "."
	}
	return text + "\n"
}

// describeRows lists recipes by name. If they include all rows about slow storage, it names that section instead.
func describeRows(recipes []string) string {
	inSection := func(recipe string) bool {
		return slices.ContainsFunc(waitRows, func(row waitRow) bool { return row.recipe == recipe })
	}
	sectionIsIncomplete := slices.ContainsFunc(waitRows, func(row waitRow) bool { return !slices.Contains(recipes, row.recipe) })
	var names []string
	if !sectionIsIncomplete {
		names = append(names, "[Data stalls on slow storage](#data-stalls-on-slow-storage)")
		recipes = slices.DeleteFunc(slices.Clone(recipes), inSection)
	}
	for _, recipe := range recipes {
		names = append(names, "`"+recipe+"`")
	}
	return strings.Join(names, ", ")
}

// hardwareOf names the machines on which the given recipes were measured.
func (m *manualResults) hardwareOf(recipes []string) string {
	var machines []string
	for _, r := range m.Recipes {
		if slices.Contains(recipes, r.Name) {
			machines = append(machines, cmp.Or(r.Hardware, m.Hardware))
		}
	}
	slices.Sort(machines)
	return strings.Join(slices.Compact(machines), ", or ")
}

func TestMergeResults(t *testing.T) {
	stored := `{"hardware": "A", "recipes": [{"name": "again"}, {"name": "kept"}]}`
	measured := `{"hardware": "B", "recipes": [{"name": "new"}, {"name": "again"}]}`
	var m manualResults
	noError(t, json.Unmarshal(mergeResults(t, stored, measured), &m))
	want := "Unless noted, each row is from an idle virtual machine with A. The rows of `again`, `new` are from one with B.\n"
	if got := m.hardwareText(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for recipes, want := range map[string]string{"kept": "A", "again new": "B", "again kept new": "A, or B"} {
		if got := m.hardwareOf(strings.Fields(recipes)); got != want {
			t.Errorf("hardware of %s: got %q, want %q", recipes, got, want)
		}
	}
}

func TestDescribeRows(t *testing.T) {
	recipes := []string{"other"}
	for _, row := range waitRows {
		recipes = append(recipes, row.recipe)
	}
	want := "[Data stalls on slow storage](#data-stalls-on-slow-storage), `other`"
	if got := describeRows(recipes); got != want {
		t.Errorf("with the whole section: got %q, want %q", got, want)
	}
	allButOne := recipes[:len(recipes)-1]
	want = "`" + strings.Join(allButOne, "`, `") + "`"
	if got := describeRows(allButOne); got != want {
		t.Errorf("with a part of the section: got %q, want %q", got, want)
	}
}

func (m *manualResults) encode(t *testing.T) []byte {
	text, err := json.MarshalIndent(m, "", " ")
	noError(t, err)
	return append(text, '\n')
}

func medianOf(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func readText(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	noError(t, err)
	return string(text)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
