// Embed reads a dataset in a shuffled order, batch by batch. A program with its own
// training loop needs no more than this.
//
//	go run ./examples/embed DIR
package main

import (
	"context"
	"flag"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

func main() {
	flag.Parse()
	ctx := context.Background()
	data, err := pipeline.Open(ctx, flag.Arg(0), pipeline.Config{BatchSize: 128, Seed: 42})
	if err != nil {
		log.Fatal(err)
	}
	defer data.Close()
	for b, err := range data.Epochs(ctx, 0, 0, 2) { // epochs 0 and 1, each shuffled anew
		if err != nil {
			log.Fatal(err)
		}
		images, labels := batch.View[uint8](b.Column("image")), batch.Append([]int{}, b.Column("label"))
		fmt.Println(b.Epoch, b.Index, b.Samples[0], len(images), labels[0])
	}
}
