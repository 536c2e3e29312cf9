package shardfeed_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// In this example, the first of two ranks loads its half of each global batch, and the loader prefetches batches in
// the background. To read data from files, see package pipeline.
func Example() {
	trees := []string{"ash", "elm", "fir", "oak", "yew", "box"}
	read := func(_ context.Context, step batch.Step) (names []string, err error) {
		for _, sample := range step.Samples {
			names = append(names, trees[sample])
		}
		return names, nil
	}
	share := sampler.Distributed{Order: sampler.Sequential(len(trees)), Rank: 0, World: 2, Global: 4}
	for names, err := range loader.New(share.Batches(), read, loader.Config{}).Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(names)
	}
	// Output:
	// [ash fir]
	// [yew]
}
