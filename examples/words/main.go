// Command words shuffles a slice, and loads it in batches for two epochs.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

func main() {
	words := []string{"ant", "bee", "cat", "dog", "eel", "fox", "gnu", "hen"}
	// This is process 0 of 2. Together they read 4 words in each step.
	share := sampler.Distributed{Order: sampler.Shuffled(len(words)), Rank: 0, World: 2, Global: 4}
	batches := loader.New(share.Batches(), batch.Slice(words), loader.Config{})
	for epoch := range 2 { // each epoch has a new shuffle
		for b, err := range batches.Epoch(context.Background(), epoch, 0) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println("epoch", epoch, "step", b.Index, b.Items)
		}
	}
}
