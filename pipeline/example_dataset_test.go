package pipeline_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// Open accepts a file, a directory, a glob pattern or a URL. This example reads a CSV file.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "trees")
	exitOn(err)
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "trees.csv")
	exitOn(os.WriteFile(path, []byte("name,height\nash,21.5\nelm,30\nyew,12\n"), 0o666))

	ctx := context.Background()
	data, err := pipeline.Open(ctx, path, pipeline.Config{BatchSize: 2, Order: "sequential"}) // the default order shuffles
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(batch.View[float64](b.Column("height")))
	}
	// Output:
	// [21.5 30]
	// [12]
}

// With From, the same training loop can start a new run or resume from a checkpoint.
func ExamplePipeline_From() {
	data, err := pipeline.New(words{"ash", "elm", "oak", "yew"}, pipeline.Config{BatchSize: 2})
	exitOn(err)
	defer data.Close()
	var cursor sampler.Cursor // from the checkpoint, or zero
	for b, err := range data.From(context.Background(), cursor, 2) {
		exitOn(err)
		fmt.Println("epoch", b.Epoch, "step", b.Index)
		cursor = data.Cursor(b.Step) // save it as JSON, with the model
	}
	// Output:
	// epoch 0 step 0
	// epoch 0 step 1
	// epoch 1 step 0
	// epoch 1 step 1
}

// sentences is a custom dataset in which each row contains the tokens of one sentence.
type sentences [][]int64

func (s sentences) Len() int { return len(s) }

func (s sentences) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var rows [][]int64
	for _, sample := range step.Samples {
		rows = append(rows, s[sample])
	}
	return batch.From(step, batch.Ragged("tokens", rows))
}

// Own wraps any implementation of Data in a Dataset. This example uses it to pack in-memory sentences into rows of 4
// tokens.
func ExampleOwn() {
	ctx := context.Background()
	text := pipeline.Own("text", sentences{{1, 2, 3}, {4, 5}, {6}, {7, 8}})
	data, err := text.Pack(pipeline.Packing{Length: 4}).Open(ctx, pipeline.Config{Order: "sequential"})
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(batch.View[int64](b.Column("input_ids")))
	}
	// Unordered output:
	// [1 2 3 6]
	// [4 5 7 8]
}

// This example holds out 20% of the rows as a test set. The same seed always produces the same split.
func ExampleDataset_Split() {
	test, train := pipeline.Own("trees", words{"ash", "elm", "fir", "oak", "yew"}).Split(0.2, 42, nil)
	for _, part := range []pipeline.Dataset{train, test} {
		data, err := part.Open(context.Background(), pipeline.Config{})
		exitOn(err)
		fmt.Println(data.Len())
		data.Close()
	}
	// Output:
	// 4
	// 1
}

// This example mixes two datasets in a ratio of 3 to 1, with 8 rows per epoch.
func ExampleMix() {
	ctx := context.Background()
	trees := pipeline.Own("trees", words{"ash", "elm", "oak"})
	birds := pipeline.Own("birds", words{"jay", "owl", "hen"})
	data, err := pipeline.Mix([]pipeline.Dataset{trees, birds}, []float64{3, 1}, 8).Open(ctx, pipeline.Config{BatchSize: 4})
	exitOn(err)
	defer data.Close()
	var rows [2]int
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		for _, source := range b.Sources {
			rows[source]++
		}
	}
	fmt.Println(rows)
	// Output: [6 2]
}

// This example groups rows of similar length into batches of at most 8 tokens, including padding.
func ExampleDataset_Bucket() {
	ctx := context.Background()
	text := pipeline.Own("text", sentences{{1}, {2, 2, 2, 2}, {3, 3}, {4, 4, 4}, {5, 5}})
	data, err := text.Bucket(8, "tokens").Open(ctx, pipeline.Config{})
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(b.Rows(), "rows:", batch.View[int64](b.Column("tokens")), batch.View[int64](b.Column("attention_mask")))
	}
	// Unordered output:
	// 2 rows: [2 2 2 2 4 4 4 0] [1 1 1 1 1 1 1 0]
	// 3 rows: [5 5 3 3 1 0] [1 1 1 1 1 0]
}

// GoMLX and JAX compile a model once for each input shape. PadMultiple rounds up the padded length, which reduces the
// number of distinct shapes.
func ExampleConfig_padMultiple() {
	ctx := context.Background()
	text := pipeline.Own("text", sentences{{1}, {2, 2, 2}, {3, 3, 3, 3, 3}})
	padding := shards.Options{Pad: map[string]float64{"tokens": 0}, PadMultiple: 4}
	data, err := text.Open(ctx, pipeline.Config{BatchSize: 2, Order: "sequential", Options: padding})
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(b.Column("tokens").Shape, batch.View[int64](b.Column("tokens")))
	}
	// Output:
	// [4] [1 0 0 0 2 2 2 0]
	// [8] [3 3 3 3 3 0 0 0]
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
