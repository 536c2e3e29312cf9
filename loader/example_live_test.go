package loader_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
)

// This example groups the messages from a channel into batches of at most 8 bytes.
func ExampleChannel_budget() {
	batches := batch.ChunkBy(loader.Channel(messages()), batch.Limits[string]{
		MaxItems: 32,
		MaxCost:  8,
		Cost:     func(text string) int { return len(text) }, // or its number of tokens
		MaxWait:  10 * time.Second,
	})
	for texts, err := range batches(context.Background()) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(texts)
	}
	// Output:
	// [the quick]
	// [brown fox]
	// [jumps]
}
