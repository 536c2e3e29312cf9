package results_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/results"
)

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleWrite() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "results")
	exitOn(err)
	defer os.RemoveAll(dir)
	input, out := filepath.Join(dir, "numbers.csv"), filepath.Join(dir, "out")
	exitOn(os.WriteFile(input, []byte("x\n3\n4\n5\n"), 0o666))

	data, err := pipeline.Open(ctx, input, pipeline.Config{GlobalBatch: 2, Order: "sequential"})
	exitOn(err)
	defer data.Close()
	type result struct{ Row, Square int }
	predict := func(_ context.Context, b *batch.Batch) (squares []result, _ error) {
		x := batch.Append([]int{}, b.Column("x"))
		for i, row := range b.Samples[:b.Rows()] {
			squares = append(squares, result{row, x[i] * x[i]})
		}
		return squares, nil
	}
	exitOn(results.Write(ctx, out, data, results.Config{}, predict))
	lines, err := os.ReadFile(filepath.Join(out, "rank-0.jsonl"))
	exitOn(err)
	fmt.Print(string(lines))
	// Output:
	// {"Row":0,"Square":9}
	// {"Row":1,"Square":16}
	// {"Row":2,"Square":25}
}
