package pipeline_test

import (
	"context"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// This example asks a checkpoint how many rows of each source the run has read.
func ExampleConsumed() {
	mix := pipeline.MixNamed([]pipeline.Source{
		{Name: "large", Data: pipeline.Own("large", numbers(100)), Weight: 3},
		{Name: "small", Data: pipeline.Own("small", numbers(4)), Weight: 1},
	}, 40)
	data, err := mix.Open(context.Background(), pipeline.Config{BatchSize: 8})
	exitOn(err)
	defer data.Close()
	cursor := data.Cursor(batch.Step{Index: 4}) // after the epoch's five steps
	sources, err := pipeline.Consumed(cursor)
	exitOn(err)
	for _, s := range sources {
		fmt.Printf("%s: %d rows, %d complete passes\n", s.Name, s.Rows, s.Passes)
	}
	// Output:
	// large: 30 rows, 0 complete passes
	// small: 10 rows, 2 complete passes
}

// captions is a custom dataset in which document i has two tokens, and an image with the single pixel i.
type captions int

func (n captions) Len() int { return int(n) }

func (captions) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var tokens [][]int64
	var pixels [][]float32
	for _, i := range step.Samples {
		tokens, pixels = append(tokens, []int64{int64(10 + i), 2}), append(pixels, []float32{float32(i)})
	}
	return batch.From(step, batch.Ragged("input_ids", tokens), batch.Ragged("pixel_values", pixels))
}

// This example packs two documents into one row, and keeps their images.
func ExampleKeep() {
	ctx := context.Background()
	packed := pipeline.Own("captions", captions(2)).Pack(pipeline.Packing{Length: 4, Keep: pipeline.Keep("pixel_values")})
	data, err := packed.Open(ctx, pipeline.Config{Order: "sequential"})
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(batch.View[int64](b.Column("input_ids")), batch.View[float32](b.Column("pixel_values")))
	}
	// Output:
	// [11 2 10 2] [1 0]
}
