package workload_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/bench/workload"
)

// This example generates a 100-row version of a benchmark workload and opens the resulting shards.
func Example() {
	dir, err := os.MkdirTemp("", "workload")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	small := workload.All()[0]
	small.Rows = 100
	data, err := small.Make(context.Background(), dir, 1)
	if err != nil {
		log.Fatal(err)
	}
	table, err := data.Open(nil)
	if err != nil {
		log.Fatal(err)
	}
	defer table.Close()
	fmt.Println(table.Len())
	// Output: 100
}
