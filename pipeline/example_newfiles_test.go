package pipeline_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// A service opens its directory again for each epoch, to read the files that have arrived in the meantime.
func ExamplePipeline_Resume_newFiles() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "days")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	var cursor sampler.Cursor // or the cursor in a checkpoint
	for day := range 3 {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(day, ".csv")), []byte("id\n1\n2\n"), 0o666); err != nil {
			log.Fatal(err)
		}
		data, err := pipeline.Open(ctx, dir, pipeline.Config{BatchSize: 8, AllowChanges: true})
		if err != nil {
			log.Fatal(err)
		}
		epoch, skip, err := data.Resume(cursor)
		if err != nil {
			log.Fatal(err)
		}
		for b, err := range data.Epoch(ctx, epoch, skip) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println("epoch", b.Epoch, "has", b.Rows(), "rows")
			cursor = data.Cursor(b.Step) // save it with the model
		}
		data.Close()
	}
	// Output:
	// epoch 0 has 2 rows
	// epoch 1 has 4 rows
	// epoch 2 has 6 rows
}
