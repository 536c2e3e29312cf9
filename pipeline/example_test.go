package pipeline_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// A run stops after two steps, and goes on with another batch size.
func ExamplePipeline_Resume() {
	ctx := context.Background()
	var cursor sampler.Cursor // from the checkpoint, or zero
	for _, size := range []int{2, 4} {
		data, err := pipeline.New(numbers(10), pipeline.Config{BatchSize: size, Order: "sequential"})
		if err != nil {
			log.Fatal(err)
		}
		epoch, skip, err := data.Resume(cursor)
		if err != nil {
			log.Fatal(err)
		}
		for b, err := range data.Epochs(ctx, epoch, skip, 1) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println(batch.View[int64](b.Column("id")))
			cursor = data.Cursor(b.Step) // save it as JSON, with the model
			if size == 2 && b.Index == 1 {
				break
			}
		}
	}
	// Output:
	// [0 1]
	// [2 3]
	// [4 5 6 7]
	// [8 9]
}
