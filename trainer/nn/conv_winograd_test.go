package nn

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// newWinogradConv returns an initialized layer of a random shape that uses Winograd's algorithm.
func newWinogradConv(r *rand.Rand, maxChannels, maxSide int) *Conv2D {
	for {
		l := &Conv2D{
			Name: "l", In: 1 + r.IntN(maxChannels), Out: 1 + r.IntN(maxChannels),
			Height: 1 + r.IntN(maxSide), Width: 1 + r.IntN(maxSide), Kernel: 3, Padding: r.IntN(4),
		}
		if _, ok := l.asWinograd(); ok {
			allocateParams(l.Params())
			l.Init(r)
			return l
		}
	}
}

// runConv returns copies of the output and the input gradient of l, and adds to its parameters' gradients.
func runConv(t testing.TB, l *Conv2D, x, dy Matrix) (y, dx []float32) {
	t.Helper()
	output, err := l.Forward(&Pass{}, x)
	if err != nil {
		t.Fatal(err)
	}
	l.Gradient(dy)
	gradient, err := l.Backward(&Pass{}, dy)
	if err != nil {
		t.Fatal(err)
	}
	return slices.Clone(output.Data), slices.Clone(gradient.Data)
}

func relativeRMSError(got, want []float32) float64 {
	var errors, values float64
	for i, v := range want {
		errors += math.Pow(float64(got[i])-float64(v), 2)
		values += math.Pow(float64(v), 2)
	}
	return math.Sqrt(errors / values)
}

func TestWinogradConv2DMatchesReference(t *testing.T) {
	r, engines := rand.New(rand.NewPCG(1, 2)), availableEngines(t)
	for i := range 6 {
		l := newWinogradConv(r, 70, 20)
		rows := 1 + r.IntN(2)
		x, dy := randomMatrix(r, rows, l.In*l.Height*l.Width), randomMatrix(r, rows, l.Out*l.outputArea())
		if i%2 == 0 {
			for j := range x.Data {
				x.Data[j] = max(x.Data[j], 0) // as after a ReLU
			}
		}
		wantY, wantDx, wantDw, _ := referenceConv2D(l, x, dy)
		for _, engine := range engines {
			useEngine(t, engine)
			l.mul, l.panelTeam = nil, nil
			dw := l.Params()[0].Grad.Host
			clear(dw)
			runConv(t, l, Matrix{}, Matrix{})
			y, dx := runConv(t, l, x, dy)
			errors := []float64{relativeRMSError(y, wantY), relativeRMSError(dx, wantDx), relativeRMSError(dw, wantDw)}
			if !(slices.Max(errors) < 1e-5) {
				conv, _ := l.asWinograd()
				t.Errorf("%s, %+v: the relative errors of y, dx and dw are %.2g", engine, conv, errors)
			}
		}
	}
}

func TestWinogradConv2DSeesChangedWeights(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	l := newWinogradConv(r, 30, 20)
	x, dy := randomMatrix(r, 1, l.In*l.Height*l.Width), randomMatrix(r, 1, l.Out*l.outputArea())
	runConv(t, l, x, dy)
	l.Init(r)
	y, dx := runConv(t, l, x, dy)
	wantY, wantDx, _, _ := referenceConv2D(l, x, dy)
	if yError, dxError := relativeRMSError(y, wantY), relativeRMSError(dx, wantDx); !(max(yError, dxError) < 1e-5) {
		t.Errorf("the relative errors of y and dx are %.2g and %.2g", yError, dxError)
	}
}

// BenchmarkConv2D measures 3×3 convolutions, including those of ResNet-18, with the built-in kernels.
func BenchmarkConv2D(b *testing.B) {
	for _, shape := range [][2]int{{16, 32}, {32, 8}, {64, 56}, {128, 28}, {256, 14}, {512, 7}} {
		for _, rows := range []int{1, 8} {
			for _, passes := range []string{"forward", "forward+backward"} {
				channels, side := shape[0], shape[1]
				b.Run(fmt.Sprintf("%dx%dx%dx%d/%s", rows, channels, side, side, passes), func(b *testing.B) {
					b.Cleanup(func() { gemm.Use("", 1) })
					if err := gemm.Use("vek", 1); err != nil {
						b.Skip(err)
					}
					l := &Conv2D{Name: "l", In: channels, Out: channels, Height: side, Width: side, Kernel: 3, Padding: 1, NoBias: true}
					r := rand.New(rand.NewPCG(1, 2))
					allocateParams(l.Params())
					l.Init(r)
					x := randomMatrix(r, rows, channels*side*side)
					for b.Loop() {
						y, _ := l.Forward(&Pass{}, x)
						if strings.HasSuffix(passes, "backward") {
							l.Gradient(y)
							l.Backward(&Pass{}, y)
						}
					}
				})
			}
		}
	}
}
