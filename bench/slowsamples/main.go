// Command slowsamples prints the percentage of time that a training loop spends waiting for data when 1% of the
// samples are slow to load. It is run by the benchmark recipes wait-go-1 and wait-go-8.
//
// Loading and training are simulated by sleeping, for durations that keep each rank's 16 workers 80% busy. The ranks
// are pipelines in a single process. Each step waits for all ranks, as an all-reduce would.
package main

import (
	"context"
	"flag"
	"fmt"
	"iter"
	"log"
	"slices"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

const (
	batchSize = 32
	stepTime  = 10 * time.Millisecond
)

// slowDataset is a dataset in which each sample's value is its index. Every hundredth sample takes 200 ms to read,
// and the rest take 2 ms.
type slowDataset struct{}

func (slowDataset) Len() int { return 1 << 24 }

func (slowDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	millis := 2 * len(step.Samples)
	for _, sample := range step.Samples {
		if sample%100 == 0 {
			millis += 198
		}
	}
	time.Sleep(time.Duration(millis) * time.Millisecond)
	return batch.From(step, batch.Values("number", step.Samples))
}

type rank func() (*batch.Batch, error, bool)

// train simulates the given number of training steps, and returns the percentage of time spent waiting for data.
func train(ranks []rank, steps int) float64 {
	var waited time.Duration
	began := time.Now()
	for range steps {
		for _, next := range ranks {
			requestedAt := time.Now()
			b, err, ok := next()
			waited += time.Since(requestedAt)
			if !ok || err != nil {
				log.Fatalf("failed to read the next batch: %v", err)
			}
			got := b.Column("number").Data
			if len(b.Samples) != batchSize || slices.IsSorted(b.Samples) || !slices.Equal(got, batch.Values("", b.Samples).Data) {
				log.Fatal("batch verification failed: the rows are incorrect or not shuffled")
			}
		}
		time.Sleep(stepTime)
	}
	return 100 * waited.Seconds() / time.Since(began).Seconds()
}

func main() {
	cfg := pipeline.Config{BatchSize: batchSize, Workers: 16}
	flag.IntVar(&cfg.World, "ranks", 1, "the number of ranks")
	flag.IntVar(&cfg.Prefetch, "prefetch", 0, "fixed prefetch depth, or 0 for the default")
	warm := flag.Int("warm", 300, "the number of warm-up steps, which are not measured")
	steps := flag.Int("steps", 400, "the number of steps to measure")
	flag.Parse()

	var ranks []rank
	for cfg.Rank = range cfg.World {
		p, err := pipeline.New(slowDataset{}, cfg)
		if err != nil {
			log.Fatal(err)
		}
		next, _ := iter.Pull2(p.Epoch(context.Background(), 0, 0)) // never stopped; runs until the process exits
		ranks = append(ranks, next)
	}
	train(ranks, *warm)
	fmt.Println(train(ranks, *steps))
}
