package loader_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This run resumes after the first step of epoch 0, and continues to the end of epoch 1.
func ExampleLoader_Epochs() {
	words := []string{"ant", "bee", "cat", "dog", "eel", "fox", "gnu", "hen"}
	share := sampler.Distributed{Order: sampler.Shuffled(len(words)), Rank: 0, World: 2, Global: 4}
	batches := loader.New(share.Batches(), batch.Slice(words), loader.Config{})

	cursor := share.Cursor(0, 1) // stands in for a cursor that you load from a checkpoint
	at, err := share.Resume(cursor)
	if err != nil {
		log.Fatal(err)
	}
	for b, err := range batches.Epochs(context.Background(), at.Epoch, at.Step, 2) {
		if err != nil {
			log.Fatal(err)
		}
		cursor = share.CursorAfter(b.Step) // save it as JSON, with the model
		fmt.Println("epoch", b.Epoch, "step", b.Index, b.Items)
	}
	// Output:
	// epoch 0 step 1 [eel bee]
	// epoch 1 step 0 [hen fox]
	// epoch 1 step 1 [gnu cat]
}
