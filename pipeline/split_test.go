package pipeline_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// writeAnimals writes a JSON Lines file of 30 rows, and returns its path and the class of each row, numbered in order of
// first occurrence. The columns "name" and "code" both contain the class, in other orders.
func writeAnimals(t *testing.T) (path string, classes []int) {
	t.Helper()
	var text strings.Builder
	for id := range 30 {
		class := id % 3
		gap := fmt.Sprint(class)
		if id == 7 {
			gap = "null"
		}
		fmt.Fprintf(&text, `{"id": %d, "name": %q, "code": %d, "odd": %t, "weight": %d.5, "tokens": [1, 2], "gap": %s}`+"\n",
			id, []string{"owl", "cat", "dog"}[class], 1<<60-class, id%2 == 1, id, gap)
		classes = append(classes, class)
	}
	path = filepath.Join(t.TempDir(), "animals.jsonl")
	if err := os.WriteFile(path, []byte(text.String()), 0o666); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SHARDFEED_CACHE", t.TempDir())
	return path, classes
}

// The classes have equal sizes, and the fraction does not divide them evenly, so their numbering affects the result.
func TestSplitByClassMatchesSplitWithClasses(t *testing.T) {
	path, classes := writeAnimals(t)
	animals := pipeline.Files(path, shards.Options{Columns: []string{"id"}})
	categories := pipeline.Files(path, shards.Options{Columns: []string{"id"}, Types: map[string]string{"name": "category"}})
	parity := make([]int, len(classes))
	for id := range parity {
		parity[id] = id % 2
	}
	table, err := shards.Open(path, shards.Options{Columns: []string{"id", "name"}})
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	for name, c := range map[string]struct {
		data    pipeline.Dataset
		column  string
		classes []int
	}{
		"strings":        {animals, "name", classes},
		"large integers": {animals, "code", classes},
		"booleans":       {animals, "odd", parity},
		"categories":     {categories, "name", classes},
		"custom data":    {pipeline.Own("animals", table), "name", classes},
		"concatenation":  {pipeline.Concat(animals.Select([]int{9, 10, 12, 13}), animals.Select([]int{0, 1, 3, 4})), "gap", []int{0, 1, 0, 1, 0, 1, 0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			ids := func(d pipeline.Dataset) []int64 {
				return readIDs(t, mustOpen(t, d, pipeline.Config{Order: "sequential"}))
			}
			some, rest := c.data.SplitByClass(0.25, 3, c.column)
			wantSome, wantRest := c.data.Split(0.25, 3, c.classes)
			if got, want := ids(rest), ids(wantRest); !slices.Equal(got, want) {
				t.Errorf("the rest is %v, want %v", got, want)
			}
			if got, want := ids(some), ids(wantSome); !slices.Equal(got, want) {
				t.Errorf("the first side is %v, want %v", got, want)
			}
		})
	}
}

func TestSplitByClassRejectsUnsuitableData(t *testing.T) {
	path, _ := writeAnimals(t)
	animals := pipeline.Files(path, shards.Options{Columns: []string{"tokens"}})
	for _, c := range []struct {
		data         pipeline.Dataset
		column, want string
	}{
		{animals, "missing", `cannot split by column "missing"`},
		{animals, "weight", "one integer, boolean or string in each row"},
		{animals, "tokens", "one integer, boolean or string in each row"},
		{animals, "gap", "row 7 of"},
		{animals.Bucket(8, "tokens"), "name", "call SplitByClass before Pack or Bucket"},
		{pipeline.Stream(path, pipeline.Streaming{}), "name", "a separate stream for each split"},
	} {
		some, _ := c.data.SplitByClass(0.5, 0, c.column)
		data, err := some.Open(t.Context(), pipeline.Config{Options: shards.Options{Columns: []string{"tokens"}}})
		if err == nil {
			data.Close()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("column %s: got the error %v, want one with %q", c.column, err, c.want)
		}
	}
}
