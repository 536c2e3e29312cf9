package cuda_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/sampler"
)

// A feeder copies a loader's batches to the first GPU.
func Example() {
	device, err := cuda.Open(0)
	if err != nil {
		log.Fatal(err)
	}
	defer device.Close()
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		return batch.From(step, batch.Values("x", make([]float32, len(step.Samples))))
	}
	share := sampler.Distributed{Order: sampler.Shuffled(1000), Global: 100}
	batches := loader.New(share.Batches(), read, loader.Config{})
	feeder := pinned.NewFeeder(batches.Epochs, device, pinned.FeederConfig{})
	defer feeder.Close()
	for b, err := range feeder.Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("step", b.Index) // launch your kernels here
	}
}
