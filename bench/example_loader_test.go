package bench_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This example measures a loader over a slice, for a model that takes 5 ms per step.
func ExampleMeasureLoader() {
	ctx := context.Background()
	words := []string{"ant", "bee", "cat", "dog", "eel", "fox", "gnu", "hen"}
	share := sampler.Distributed{Order: sampler.Shuffled(len(words)), Rank: 0, World: 2, Global: 4}
	opts := bench.Options{Time: 3 * time.Second, StepTime: 5 * time.Millisecond}
	report, err := bench.MeasureLoader(ctx, share.Batches(), batch.Slice(words), loader.Config{}, opts)
	if err != nil {
		log.Fatal(err)
	}
	best := report.Best
	log.Printf("%.0f samples/s with %d workers and a prefetch of %d", best.SamplesPerSecond, best.Workers, best.Prefetch)
	fmt.Println(report.FirstPass.Stats.Samples/report.FirstPass.Stats.Steps, "samples per batch")
	// Output: 2 samples per batch
}
