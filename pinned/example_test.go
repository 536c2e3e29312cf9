package pinned_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/sampler"
)

// A loader reads batches, and a feeder copies them to the device, which adds
// up the values.
func Example() {
	data := []float32{0, 1, 2, 3, 4, 5, 6}
	order := sampler.Distributed{Order: sampler.Sequential(len(data)), Global: 3}
	read := func(_ context.Context, step batch.Step) (*batch.Batch, error) {
		x := make([]float32, len(step.Samples))
		for row, sample := range step.Samples {
			x[row] = data[sample]
		}
		return batch.From(step, batch.Values("x", x))
	}
	host := loader.New(order.Batches(), read, loader.Config{})

	dev := pinned.NewHost()
	feeder := pinned.NewFeeder(host.Epochs, dev, pinned.FeederConfig{})
	for b, err := range feeder.Epoch(context.Background(), 0, 0) {
		if err != nil {
			fmt.Println(err)
			break
		}
		dev.Queue(func() { // runs on the device while the next batch is copied
			sum := float32(0)
			for _, x := range batch.View[float32](b.Column("x")) {
				sum += x
			}
			fmt.Println("step", b.Index, "sum", sum)
		})
	}
	if err := errors.Join(feeder.Close(), dev.Close()); err != nil {
		fmt.Println(err)
	}
	// Output:
	// step 0 sum 3
	// step 1 sum 12
	// step 2 sum 6
}

// Copies to a device are faster from page-locked memory. To allocate batches there, pass a Pool to batch.New.
func ExamplePool() {
	dev := pinned.NewHost()
	pool := pinned.NewPool(dev, pinned.PoolConfig{})
	layout, err := batch.NewLayout([]batch.Field{{Name: "x", Type: batch.Float32}}, 3)
	if err != nil {
		fmt.Println(err)
		return
	}
	for i := range 2 {
		b, err := batch.New(batch.Step{Index: i, Samples: make([]int, 3)}, layout, pool)
		if err != nil {
			fmt.Println(err)
			return
		}
		b.Release()
	}
	fmt.Println(pool.Stats().Slabs, "slab for 2 batches")
	if err := errors.Join(pool.Close(), dev.Close()); err != nil {
		fmt.Println(err)
	}
	// Output: 1 slab for 2 batches
}
