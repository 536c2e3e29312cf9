// Owndata uses pipelines without files. A test looks at what such a program links.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

type zeros struct{}

func (zeros) Len() int { return 8 }

func (zeros) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	return batch.From(step, batch.Values("tokens", make([]int32, 4*len(step.Samples)), 4))
}

func main() {
	cfg := pipeline.Config{BatchSize: 2}
	some, rest := pipeline.Own("zeros", zeros{}).Split(0.5, 1, nil)
	mixed := pipeline.Mix([]pipeline.Dataset{some, rest}, []float64{1, 1}, 0)
	for _, data := range []pipeline.Dataset{mixed, some.Pack(pipeline.Packing{Length: 8}), rest.Bucket(8, "")} {
		loop(data.Open(context.Background(), cfg))
	}
	loop(pipeline.New(zeros{}, cfg))
}

func loop(p *pipeline.Pipeline, err error) {
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	var cursor sampler.Cursor
	for b, err := range p.Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		cursor = p.Cursor(b.Step)
	}
	fmt.Println(p.Resume(cursor))
	fmt.Println(p.Stats())
}
