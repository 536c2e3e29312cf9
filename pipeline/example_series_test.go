package pipeline_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// windows is a dataset in which sample i contains size rows of a table, starting at row i.
type windows struct {
	table *shards.Table
	size  int
}

func (w windows) Len() int { return max(0, w.table.Len()-w.size+1) }

func (w windows) Read(ctx context.Context, step batch.Step) (*batch.Batch, error) {
	var rows []int
	for _, first := range step.Samples {
		for i := range w.size {
			rows = append(rows, first+i)
		}
	}
	b, err := w.table.Read(ctx, batch.Step{Samples: rows})
	if err != nil {
		return nil, err
	}
	defer b.Release()
	return batch.From(step, batch.Values("load", batch.View[float64](b.Column("load")), w.size))
}

// This example reads shuffled sliding windows over a time series in a CSV file.
func ExampleOwn_slidingWindows() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "series")
	exitOn(err)
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "load.csv")
	exitOn(os.WriteFile(path, []byte("hour,load\n0,0.5\n1,1.5\n2,2.5\n3,3.5\n4,4.5\n5,5.5\n"), 0o600))

	table, err := shards.Open(path, shards.Options{})
	exitOn(err)
	defer table.Close()
	data, err := pipeline.Own("load", windows{table, 3}).Open(ctx, pipeline.Config{BatchSize: 2, Seed: 1})
	exitOn(err)
	defer data.Close()
	for b, err := range data.Epoch(ctx, 0, 0) {
		exitOn(err)
		fmt.Println(b.Samples, batch.View[float64](b.Column("load")))
	}
	// Output:
	// [3 2] [3.5 4.5 5.5 2.5 3.5 4.5]
	// [0 1] [0.5 1.5 2.5 1.5 2.5 3.5]
}
