package suite

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// BenchmarkOverlap measures how much of the all-reduce of gradients runs during
// the backward pass, on 2 ranks. allreduce-ms is the time of the all-reduce in
// a step, and overlap is the share of it that the backward pass hides.
//
// A bucket is reduced while the layers before it are computed. So the last
// bucket is never hidden, and overlap is small if the first layer is large.
func BenchmarkOverlap(b *testing.B) {
	const rows = 64
	for _, c := range []struct {
		model       string
		net         func() []nn.Layer
		first, rest int // bucket sizes in bytes
	}{
		{"784-512-10", func() []nn.Layer { return nn.MLP(784, 512, 10) }, 1 << 20, 25 << 20},
		{"784-1024-1024-1024-10", func() []nn.Layer { return nn.MLP(784, 1024, 1024, 1024, 10) }, 1 << 20, 25 << 20},
		{"784-1024-1024-1024-10", func() []nn.Layer { return nn.MLP(784, 1024, 1024, 1024, 10) }, 1 << 20, 4 << 20},
		{"cnn", func() []nn.Layer { return nn.CNN(1, 28, 28, 10) }, 1 << 20, 25 << 20},
		{"cnn", func() []nn.Layer { return nn.CNN(1, 28, 28, 10) }, 32 << 10, 32 << 10},
	} {
		b.Run(fmt.Sprintf("%s/buckets of %d and %d KiB", c.model, c.first>>10, c.rest>>10), func(b *testing.B) {
			var stats trainer.Stats
			err := local.Spawn(b.Context(), 2, func(ctx context.Context, g *local.Group) error {
				model := &nn.Classifier{Net: c.net()}
				ddp, err := trainer.New(ctx, g, model, &optim.SGD{LR: optim.Constant(0.001)}, trainer.Config{FirstBucket: c.first, Bucket: c.rest})
				if err != nil {
					return err
				}
				r := rand.New(rand.NewPCG(1, uint64(g.Rank())))
				images, labels := make([]uint8, rows*784), make([]uint8, rows)
				for i := range images {
					images[i] = uint8(r.Uint32())
				}
				for i := range labels {
					labels[i] = uint8(r.IntN(10))
				}
				one, err := batch.From(batch.Step{Samples: make([]int, rows)}, batch.Values("image", images, 784), batch.Values("label", labels))
				if err != nil {
					return err
				}
				if g.Rank() == 0 {
					b.ResetTimer()
				}
				for range b.N {
					if _, err := ddp.Step(ctx, one); err != nil {
						return err
					}
				}
				if g.Rank() == 0 {
					stats = ddp.Stats()
				}
				return nil
			}).Wait()
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(stats.Overlap(), "overlap")
			b.ReportMetric(stats.AllReduce.Seconds()*1e3/float64(b.N), "allreduce-ms/op")
			b.ReportMetric(float64(b.N*rows*2)/b.Elapsed().Seconds(), "samples/s")
		})
	}
}
