package nn

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/viterin/vek/vek32"

	"github.com/shardfeed/shardfeed/trainer"
)

func randomMatrix(r *rand.Rand, rows, cols int) Matrix {
	m := Matrix{rows, cols, make([]float32, rows*cols)}
	for i := range m.Data {
		m.Data[i] = 2*r.Float32() - 1
	}
	return m
}

// referenceConv2D computes the output and the gradients of l with naive loops in float64.
func referenceConv2D(l *Conv2D, x, dy Matrix) (y, dx, dw, db []float32) {
	weight, bias := l.Params()[0].Value.Host, l.Params()[1].Value.Host
	height, width := l.Size()
	stride := max(l.Stride, 1)
	ys, dxs := make([]float64, len(dy.Data)), make([]float64, len(x.Data))
	dws, dbs := make([]float64, len(weight)), make([]float64, len(bias))
	for row := range x.Rows {
		for o := range l.Out {
			for oy := range height {
				for ox := range width {
					at := ((row*l.Out+o)*height+oy)*width + ox
					d := float64(dy.Data[at])
					ys[at] = float64(bias[o])
					dbs[o] += d
					for in := range l.In {
						for ky := range l.Kernel {
							for kx := range l.Kernel {
								iy, ix := oy*stride+ky-l.Padding, ox*stride+kx-l.Padding
								if iy < 0 || iy >= l.Height || ix < 0 || ix >= l.Width {
									continue
								}
								from := ((row*l.In+in)*l.Height+iy)*l.Width + ix
								w := ((o*l.In+in)*l.Kernel+ky)*l.Kernel + kx
								ys[at] += float64(weight[w]) * float64(x.Data[from])
								dxs[from] += float64(weight[w]) * d
								dws[w] += float64(x.Data[from]) * d
							}
						}
					}
				}
			}
		}
	}
	return toFloat32s(ys), toFloat32s(dxs), toFloat32s(dws), toFloat32s(dbs)
}

func toFloat32s(v []float64) []float32 {
	n := make([]float32, len(v))
	for i, x := range v {
		n[i] = float32(x)
	}
	return n
}

// Conv2D matches a naive reference implementation for random shapes. The cases include kernel positions that cover
// only padding, and batches that need more than one matrix multiplication.
func TestConv2DMatchesReference(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for i := range 150 {
		l := &Conv2D{Name: "l", In: 1 + r.IntN(3), Out: 1 + r.IntN(4), Height: 1 + r.IntN(9), Width: 1 + r.IntN(12), Kernel: 1 + r.IntN(4), Stride: r.IntN(4), Padding: r.IntN(4)}
		if i == 0 { // the left column of this kernel only ever covers padding
			l = &Conv2D{Name: "l", In: 1, Out: 1, Height: 1, Width: 1, Kernel: 2, Stride: 3, Padding: 1}
		}
		rows := 1 + r.IntN(12)
		allocateParams(l.Params())
		height, width := l.Size()
		if height < 1 || width < 1 || l.Height+2*l.Padding < l.Kernel || l.Width+2*l.Padding < l.Kernel {
			if _, err := l.Forward(&Pass{}, randomMatrix(r, 1, l.In*l.Height*l.Width)); err == nil || !strings.Contains(err.Error(), "layer l: kernel size") {
				t.Errorf("%+v: %v", l, err)
			}
			continue
		}
		l.Init(r)
		x, dy := randomMatrix(r, rows, l.In*l.Height*l.Width), randomMatrix(r, rows, l.Out*height*width)
		y, err := l.Forward(&Pass{}, x)
		if err != nil {
			t.Fatal(err)
		}
		l.Gradient(dy)
		dx, err := l.Backward(&Pass{}, dy)
		if err != nil {
			t.Fatal(err)
		}
		wantY, wantDx, wantDw, wantDb := referenceConv2D(l, x, dy)
		name := fmt.Sprintf("%d rows of %d×%d×%d, %d kernels of %d, stride %d, padding %d: ", rows, l.In, l.Height, l.Width, l.Out, l.Kernel, l.Stride, l.Padding)
		checkClose(t, name+"y", y.Data, wantY, 1e-5)
		checkClose(t, name+"dx", dx.Data, wantDx, 1e-5)
		checkClose(t, name+"dw", l.Params()[0].Grad.Host, wantDw, 1e-5)
		checkClose(t, name+"db", l.Params()[1].Grad.Host, wantDb, 1e-5)
	}
}

// When Conv2D processes two batches in turn, the first does not affect the outputs of the second, and the weight
// gradients accumulate.
func TestConv2DAccumulatesGradients(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	l := &Conv2D{Name: "l", In: 2, Out: 3, Height: 5, Width: 6, Kernel: 3, Padding: 1}
	allocateParams(l.Params())
	l.Init(r)
	var dws [][]float32
	for _, rows := range []int{40, 3} {
		x, dy := randomMatrix(r, rows, 60), randomMatrix(r, rows, 90)
		y, _ := l.Forward(&Pass{}, x)
		l.Gradient(dy)
		dx, _ := l.Backward(&Pass{}, dy)
		wantY, wantDx, dw, _ := referenceConv2D(l, x, dy)
		checkClose(t, "y", y.Data, wantY, 1e-5)
		checkClose(t, "dx", dx.Data, wantDx, 1e-5)
		dws = append(dws, dw)
	}
	vek32.Add_Inplace(dws[0], dws[1])
	checkClose(t, "dw", l.Params()[0].Grad.Host, dws[0], 1e-5)
}

// A large image is divided into chunks of lines. Small integers make all sums exact.
func TestConv2DMatchesReferenceOnLargeImages(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	for range 12 {
		stride := 1 + r.IntN(3)
		l := &Conv2D{Name: "l", In: 2, Out: 3, Height: stride*37 + r.IntN(20), Width: stride*37 + r.IntN(20), Kernel: 1 + r.IntN(5), Stride: stride, Padding: r.IntN(4)}
		allocateParams(l.Params())
		weight, bias := l.Params()[0], l.Params()[1]
		x, dy := randomMatrix(r, 2, l.In*l.Height*l.Width), randomMatrix(r, 2, l.Out*l.outputArea())
		for _, values := range [][]float32{x.Data, dy.Data, weight.Value.Host, bias.Value.Host} {
			for i := range values {
				values[i] = float32(r.IntN(9) - 4)
			}
		}
		y, err := l.Forward(&Pass{}, x)
		if err != nil {
			t.Fatal(err)
		}
		if chunks := len(slices.Collect(l.chunks)); chunks <= x.Rows {
			t.Fatalf("%d samples were divided into only %d chunks", x.Rows, chunks)
		}
		l.Gradient(dy)
		dx, _ := l.Backward(&Pass{}, dy)
		wantY, wantDx, wantDw, wantDb := referenceConv2D(l, x, dy)
		checkClose(t, "y", y.Data, wantY, 0)
		checkClose(t, "dx", dx.Data, wantDx, 0)
		checkClose(t, "dw", weight.Grad.Host, wantDw, 0)
		checkClose(t, "db", bias.Grad.Host, wantDb, 0)
	}
}

func TestMaxPool2DMatchesReference(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for range 100 {
		l := &MaxPool2D{Height: 1 + r.IntN(9), Width: 1 + r.IntN(9), Size: 1 + r.IntN(3)}
		planes := 1 + r.IntN(5)
		x := randomMatrix(r, 2, planes*l.Height*l.Width)
		if min(l.Height, l.Width) < l.Size {
			if _, err := l.Forward(&Pass{}, x); err == nil || !strings.Contains(err.Error(), "layer MaxPool2D: invalid window") {
				t.Errorf("%+v: %v", l, err)
			}
			continue
		}
		for i := range x.Data {
			x.Data[i] = float32(math.Round(3 * float64(x.Data[i]))) // rounding creates ties
		}
		height, width := l.Height/l.Size, l.Width/l.Size
		dy := randomMatrix(r, 2, planes*height*width)
		wantY, wantDx := []float32{}, make([]float32, len(x.Data))
		for plane := range 2 * planes {
			for oy := range height {
				for ox := range width {
					best, at := float32(math.Inf(-1)), 0
					for i := range l.Size * l.Size {
						from := (plane*l.Height+oy*l.Size+i/l.Size)*l.Width + ox*l.Size + i%l.Size
						if x.Data[from] > best {
							best, at = x.Data[from], from
						}
					}
					wantDx[at] = dy.Data[len(wantY)]
					wantY = append(wantY, best)
				}
			}
		}
		y, err := l.Forward(&Pass{}, x)
		if err != nil || !slices.Equal(y.Data, wantY) {
			t.Errorf("%+v: %v, %v, want %v", l, err, y, wantY)
		}
		if dx, _ := l.Backward(&Pass{}, dy); !slices.Equal(dx.Data, wantDx) {
			t.Errorf("%+v: dx %v, want %v", l, dx, wantDx)
		}
	}
}

// If a pooling window contains a NaN, the output is NaN, and the gradient flows to the first element of the window.
func TestMaxPool2DPropagatesNaN(t *testing.T) {
	l := &MaxPool2D{Height: 2, Width: 2, Size: 2}
	for i := range 4 {
		x := Matrix{1, 8, []float32{1, 2, 3, 4 /**/, 5, 6, 7, 8}}
		x.Data[i] = float32(math.NaN())
		y, err := l.Forward(&Pass{}, x)
		if err != nil || y.Data[0] == y.Data[0] || y.Data[1] != 8 {
			t.Errorf("Forward(%v) = %v, %v; want [NaN 8], nil", x.Data, y.Data, err)
		}
		dx, _ := l.Backward(&Pass{}, Matrix{1, 2, []float32{1, 2}})
		want := []float32{0, 0, 0, 0 /**/, 0, 0, 0, 2}
		want[i] = 1 // as in PyTorch, the NaN receives the gradient
		if !slices.Equal(dx.Data, want) {
			t.Errorf("%v: dx %v, want %v", x.Data, dx.Data, want)
		}
	}
}

// Each layer accepts an empty batch after a non-empty one. The output has the expected width, and the parameters and
// gradients do not change.
func TestLayersAcceptEmptyBatch(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for want, l := range map[int]Layer{
		7:      &Linear{Name: "l", In: 48, Out: 7},
		5 * 16: &Conv2D{Name: "l", In: 3, Out: 5, Height: 4, Width: 4, Kernel: 3, Padding: 1},
		12:     &MaxPool2D{Height: 4, Width: 4, Size: 2},
		48:     &BatchNorm{Name: "l", Channels: 3},
		-1:     &Dropout{P: 0.5},
		-2:     new(ReLU),
	} {
		allocateParams(l.Params())
		l.Init(r)
		var before []float32
		for _, x := range []Matrix{randomMatrix(r, 4, 48), {Rows: 0, Cols: 48}, {}} {
			before = snapshotParams(l.Params())
			y, err := l.Forward(&Pass{Train: true}, x)
			if err != nil || y.Rows != x.Rows || len(y.Data) != y.Rows*y.Cols || x.Cols > 0 && y.Cols != max(want, 0) && want > 0 {
				t.Errorf("%T.Forward failed or returned the wrong shape: %v, %v", l, y, err)
			}
			l.Gradient(y)
			if dx, err := l.Backward(&Pass{Train: true}, y); err != nil || dx.Rows != x.Rows || len(dx.Data) != dx.Rows*dx.Cols {
				t.Errorf("%T.Backward failed or returned the wrong shape: %v, %v", l, dx, err)
			}
			if x.Rows == 0 && !slices.Equal(before, snapshotParams(l.Params())) {
				t.Errorf("%T: a batch without rows changed parameters or gradients", l)
			}
		}
	}
}

// snapshotParams returns the values and gradients of params, concatenated into a new slice.
func snapshotParams(params []*trainer.Param) (v []float32) {
	for _, p := range params {
		v = append(append(v, p.Value.Host...), p.Grad.Host...)
	}
	return v
}

func TestForwardRejectsInvalidInputOrConfiguration(t *testing.T) {
	for want, l := range map[string]Layer{
		"layer l expects 48 input values per row, but got 49":               &Conv2D{Name: "l", In: 3, Out: 5, Height: 4, Width: 4, Kernel: 3},
		"layer MaxPool2D expects images of size 4×4, but got 49":            &MaxPool2D{Height: 4, Width: 4, Size: 2},
		"layer MaxPool2D: invalid window 3×3 for input size 49×1":           &MaxPool2D{Height: 49, Width: 1, Size: 3},
		"layer MaxPool2D: invalid window 0×0 for input size 7×7":            &MaxPool2D{Height: 7, Width: 7},
		"layer l expects 3 channels of equal size, but got 49":              &BatchNorm{Name: "l", Channels: 3},
		"layer l: In (3), Out (5) and Kernel (0) must all be at least 1":    &Conv2D{Name: "l", In: 3, Out: 5, Height: 4, Width: 4},
		"layer l has invalid Channels 0: must be at least 1":                &BatchNorm{Name: "l"},
		"layer Dropout: invalid probability P=1.5: must be between 0 and 1": &Dropout{P: 1.5},
		"layer Dropout: invalid probability P=-0.1":                         &Dropout{P: -0.1},
		"layer Dropout: invalid probability P=NaN":                          &Dropout{P: math.NaN()},
	} {
		allocateParams(l.Params())
		if _, err := l.Forward(&Pass{Train: true}, Matrix{2, 49, make([]float32, 98)}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Forward: got error %v, want %q", err, want)
		}
	}
}
