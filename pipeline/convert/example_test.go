package convert_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
)

// This example converts a CSV file to shuffled shards, and holds out a quarter of the rows as a test split.
func Example() {
	temp, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(temp)
	source := filepath.Join(temp, "people.csv")
	if err := os.WriteFile(source, []byte("age,label\n31,0\n45,1\n,0\n28,1\n"), 0o666); err != nil {
		log.Fatal(err)
	}

	table, err := shards.Open(source, shards.Options{Nulls: true, Cache: filepath.Join(temp, "cache")})
	if err != nil {
		log.Fatal(err)
	}
	defer table.Close()
	dirs, err := convert.Write(context.Background(), table, filepath.Join(temp, "shards"), convert.Options{
		Shuffle: true, Split: map[string]float64{"test": 0.25},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, dir := range dirs {
		fmt.Println(filepath.Base(dir))
	}
	// Output:
	// test
	// train
}
