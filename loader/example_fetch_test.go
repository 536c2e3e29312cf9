package loader_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// A custom read function turns the sample indices of one step into a batch of any type.
func ExampleFetch() {
	read := func(ctx context.Context, step batch.Step) ([]string, error) {
		var rows []string
		for _, sample := range step.Samples {
			rows = append(rows, fmt.Sprint("row-", sample)) // read a file or query a database here
		}
		return rows, ctx.Err()
	}
	share := sampler.Distributed{Order: sampler.Shuffled(8), Rank: 0, World: 2, Global: 4}
	batches := loader.New(share.Batches(), read, loader.Config{})
	for rows, err := range batches.Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(rows)
	}
	// Output:
	// [row-0 row-5]
	// [row-4 row-1]
}
