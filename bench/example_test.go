package bench_test

import (
	"context"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/bench"
	"github.com/shardfeed/shardfeed/pipeline"
)

// numbers is a custom dataset in which each sample's value is its index.
type numbers int

func (n numbers) Len() int { return int(n) }

func (n numbers) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	values := make([]int64, len(step.Samples))
	for row, sample := range step.Samples {
		values[row] = int64(sample)
	}
	return batch.From(step, batch.Values("value", values))
}

func openNumbers(_ context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
	return pipeline.New(numbers(256), cfg)
}

// This example measures a custom dataset with a slow transform. To measure files instead, pass pipeline.Files(path,
// shards.Options{}).Open, or the Open method of any other Dataset.
func ExampleMeasure() {
	open := func(_ context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
		return pipeline.New(numbers(256), cfg)
	}
	cfg := pipeline.Config{BatchSize: 64}
	cfg.Transform = func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		<-time.After(10 * time.Millisecond) // slow augmentation
		return b, nil
	}
	report, err := bench.Measure(context.Background(), open, cfg, bench.Options{Time: 2 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	best := report.Best
	log.Printf("%.0f samples/s with %d workers and a prefetch of %d", best.SamplesPerSecond, best.Workers, best.Prefetch)
	stage, _ := best.Stats.Bottleneck()
	log.Println("bottleneck:", stage) // "user code", unless other programs compete for the CPU
	fmt.Println("the transform takes time:", report.FirstPass.Stats.Transform >= 10*time.Millisecond)
	// Output: the transform takes time: true
}

// BenchmarkMeasure shows how to use Measure in a Go benchmark. Measure does the timing itself, so the benchmark calls
// it once and reports the resulting throughput.
func BenchmarkMeasure(b *testing.B) {
	report, err := bench.Measure(b.Context(), openNumbers, pipeline.Config{BatchSize: 64}, bench.Options{Time: 5 * time.Second})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(report.Best.SamplesPerSecond, "samples/s")
	b.ReportMetric(0, "ns/op")
}
