package pipeline_test

import (
	"context"
	"fmt"
	"iter"
	"log"
	"os"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// This example writes structs to shard files, and reads them back in shuffled batches. Parquet, CSV and JSON files
// are read in the same way.
func Example_structs() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "reviews")
	check(err)
	defer os.RemoveAll(dir)

	type Review struct {
		Text  string `json:"text"`
		Stars int    `json:"stars"`
	}
	rows, err := batch.FromStructs(batch.Step{}, []Review{{"fine", 4}, {"late", 2}, {"superb", 5}})
	check(err)
	w, err := shards.Create(dir, shards.WriterConfig{})
	check(err)
	check(w.WriteBatch(rows))
	check(w.Close())

	data, err := pipeline.Open(ctx, dir, pipeline.Config{BatchSize: 2, Seed: 1})
	check(err)
	defer data.Close()
	epoch := func(ctx context.Context) iter.Seq2[*batch.Batch, error] { return data.Epoch(ctx, 0, 0) }
	scan := func(_ context.Context, b *batch.Batch) (batch.Of[Review], error) {
		reviews, err := batch.Scan[Review](b)
		return batch.Of[Review]{Step: b.Step, Items: reviews}, err
	}
	for b, err := range loader.Map(ctx, epoch, scan, loader.Config{}) {
		check(err)
		fmt.Println(b.Items[:b.Rows()]) // without padding rows
	}
	// Output:
	// [{late 2} {superb 5}]
	// [{fine 4}]
}
