package nn

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// The layers have enough chunks for three threads to run their own: lines of large images, and groups of small ones.
func TestConv2DIsIndependentOfThreadCount(t *testing.T) {
	for _, engine := range availableEngines(t) {
		if engine == "openblas" {
			continue
		}
		for _, c := range []struct{ side, rows int }{{47, 12}, {25, 37}} {
			var want []float32
			for _, threads := range []int{1, 2, 3} {
				if err := gemm.Use(engine, threads); err != nil {
					t.Fatal(err)
				}
				r := rand.New(rand.NewPCG(1, 2))
				l := &Conv2D{Name: "l", In: 2, Out: 97, Height: c.side, Width: c.side, Kernel: 3, Stride: 2, Padding: 1}
				allocateParams(l.Params())
				l.Init(r)
				y, dx := runConv(t, l, randomMatrix(r, c.rows, l.In*c.side*c.side), randomMatrix(r, c.rows, l.Out*l.outputArea()))
				if len(l.scratches) != threads {
					t.Fatalf("%s, %+v: %d of %d threads ran their own chunks", engine, c, len(l.scratches), threads)
				}
				got := slices.Concat(y, dx, snapshotParams(l.Params()))
				if want == nil {
					want = got
				}
				if !slices.Equal(got, want) {
					t.Errorf("%s, %+v: the results with %d threads and with one differ", engine, c, threads)
				}
			}
		}
	}
}
