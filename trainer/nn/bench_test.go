package nn

import (
	"fmt"
	"testing"
)

// BenchmarkStep measures a single-threaded forward and backward pass through the MLP and the CNN that the "shardfeed
// train" command uses.
func BenchmarkStep(b *testing.B) {
	for _, e := range availableEngines(b) {
		for _, net := range []string{"mlp", "cnn"} {
			for _, rows := range []int{64, 128} {
				b.Run(fmt.Sprintf("%s/%s/%d", net, e, rows), func(b *testing.B) {
					useEngine(b, e)
					layers := MLP(784, 512, 10)
					if net == "cnn" {
						layers = CNN(1, 28, 28, 10)
					}
					c := newClassifier(b, layers)
					ex := Examples{Pixels: make([]uint8, rows*784), Labels: make([]int, rows), Rows: rows}
					for i := range ex.Pixels {
						ex.Pixels[i] = uint8(i * 7)
					}
					b.SetBytes(int64(len(ex.Pixels)))
					b.ReportAllocs()
					runStep(b, c, ex, 1) // warm up, to allocate the scratch buffers
					for b.Loop() {
						runStep(b, c, ex, 1)
					}
					b.ReportMetric(float64(rows*b.N)/b.Elapsed().Seconds(), "samples/s")
				})
			}
		}
	}
}
