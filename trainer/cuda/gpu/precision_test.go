package gpu_test

import (
	"cmp"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

// The shape of the input of the operations that are compared with float64.
const opRows, opChannels, opHeight, opWidth = 5, 11, 7, 6

// number is a float64 that records how it was computed, so that its gradient follows from the chain rule.
type number struct{ value, gradient float64 }

// tape holds the backward steps of the numbers computed so far.
type tape []func()

// apply returns a number with the given value, whose derivative with respect to inputs[i] is slopes[i].
func (t *tape) apply(value float64, inputs []*number, slopes ...float64) *number {
	y := &number{value: value}
	*t = append(*t, func() {
		for i, x := range inputs {
			x.gradient += slopes[i] * y.gradient
		}
	})
	return y
}

// addProduct returns sum + a·b.
func (t *tape) addProduct(sum, a, b *number) *number {
	return t.apply(sum.value+a.value*b.value, []*number{sum, a, b}, 1, b.value, a.value)
}

// window returns the values of a plane under a window, with nil for the padding.
func window(plane []*number, top, left, size int) (values []*number) {
	for y := top; y < top+size; y++ {
		for x := left; x < left+size; x++ {
			values = append(values, nil)
			if min(y, x) >= 0 && y < opHeight && x < opWidth {
				values[len(values)-1] = plane[y*opWidth+x]
			}
		}
	}
	return values
}

// forward computes a layer in float64. x holds all rows, and params the values of each parameter by name.
func (t *tape) forward(layer nn.Layer, x []*number, params map[string][]*number) (y []*number) {
	planes := slices.Collect(slices.Chunk(x, opHeight*opWidth))
	switch l := layer.(type) {
	case *nn.Linear:
		for row := range slices.Chunk(x, l.In) {
			for out := range l.Out {
				sum := params["op.bias"][out]
				for i, v := range row {
					sum = t.addProduct(sum, v, params["op.weight"][out*l.In+i])
				}
				y = append(y, sum)
			}
		}
	case *nn.Conv2D:
		height, width := l.Size()
		for i := range opRows * l.Out * height * width {
			row, out, top, left := i/width/height/l.Out, i/width/height%l.Out, i/width%height*l.Stride-l.Padding, i%width*l.Stride-l.Padding
			sum := new(number)
			for c := range l.In {
				for tap, v := range window(planes[row*l.In+c], top, left, l.Kernel) {
					if v != nil {
						sum = t.addProduct(sum, v, params["op.weight"][(out*l.In+c)*l.Kernel*l.Kernel+tap])
					}
				}
			}
			y = append(y, sum)
		}
	case *nn.BatchNorm:
		y = make([]*number, len(x))
		const area = opHeight * opWidth
		share := &number{value: 1.0 / (opRows * area)}
		for c := range l.Channels {
			index := func(i int) int { return (i/area*l.Channels+c)*area + i%area }
			mean, variance := new(number), &number{value: 1e-5}
			for i := range opRows * area {
				mean = t.addProduct(mean, x[index(i)], share)
			}
			for i := range opRows * area {
				d := t.addProduct(x[index(i)], mean, &number{value: -1})
				y[index(i)], variance = d, t.addProduct(variance, t.addProduct(new(number), d, d), share)
			}
			inverse := t.apply(math.Pow(variance.value, -0.5), []*number{variance}, -0.5*math.Pow(variance.value, -1.5))
			scale := t.addProduct(new(number), inverse, params["op.weight"][c])
			for i := range opRows * area {
				y[index(i)] = t.addProduct(params["op.bias"][c], y[index(i)], scale)
			}
		}
	case *nn.ReLU:
		for _, v := range x {
			if v.value <= 0 {
				v = new(number)
			}
			y = append(y, v)
		}
	case *nn.MaxPool2D:
		height, width := l.OutputSize()
		for i := range len(planes) * height * width {
			values := window(planes[i/width/height], i/width%height*l.Stride-l.Padding, i%width*l.Stride-l.Padding, l.Size)
			values = slices.DeleteFunc(values, func(v *number) bool { return v == nil })
			y = append(y, slices.MaxFunc(values, func(a, b *number) int { return cmp.Compare(a.value, b.value) }))
		}
	case *nn.GlobalAvgPool:
		for _, plane := range planes {
			sum := new(number)
			for _, v := range plane {
				sum = t.addProduct(sum, v, &number{value: 1 / float64(len(plane))})
			}
			y = append(y, sum)
		}
	case *nn.Dropout:
		mask := make([]float32, len(x)/opRows)
		for i, v := range x {
			if i%len(mask) == 0 {
				l.Mask(&nn.Pass{Layer: 2}, i/len(mask), mask)
			}
			y = append(y, t.addProduct(new(number), v, &number{value: float64(mask[i%len(mask)])}))
		}
	case *nn.Residual:
		for i, v := range t.forward(l.Main[0], x, params) {
			y = append(y, t.addProduct(v, x[i], &number{value: 1}))
		}
	}
	return y
}

// roundedFloats returns random values that are exact in bfloat16, and so in TF32.
func roundedFloats(r *rand.Rand, n int) []float32 {
	values := randomFloats(r, n)
	for i, v := range values {
		values[i] = math.Float32frombits(math.Float32bits(v) &^ 0xffff)
	}
	return values
}

// On inputs that need no rounding, each operation differs from float64 only by the rounding of its results. That is
// once in bfloat16, and a second time where two terms are added after they were stored.
func TestOperationsMatchFloat64(t *testing.T) {
	conv := func(kernel, stride, padding int) nn.Layer {
		return &nn.Conv2D{Name: "op", In: opChannels, Out: 13, Height: opHeight, Width: opWidth, Kernel: kernel, Stride: stride, Padding: padding, NoBias: true}
	}
	pool := func(size, stride, padding int) nn.Layer {
		return &nn.MaxPool2D{Height: opHeight, Width: opWidth, Size: size, Stride: stride, Padding: padding}
	}
	norm := func() nn.Layer { return &nn.BatchNorm{Name: "op", Channels: opChannels} }
	for _, setting := range []string{"SIM_CUDNN_REFUSE=", "SIM_CUDNN_REFUSE=strided", "SHARDFEED_CUBLAS=none"} {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
		e := openGPU(t)
		for precision, roundoff := range map[string]float64{"tf32": 0, "bfloat16": 0x1p-8} {
			for name, c := range map[string]struct {
				net    []nn.Layer
				addend float64 // the size of a term that is rounded before another is added to it
			}{
				"Linear":               {[]nn.Layer{&nn.Linear{Name: "op", In: opChannels * opHeight * opWidth, Out: 9}}, 4},
				"1×1 Conv2D":           {[]nn.Layer{conv(1, 2, 0)}, 0},
				"3×3 Conv2D":           {[]nn.Layer{conv(3, 1, 1)}, 0},
				"7×7 Conv2D":           {[]nn.Layer{conv(7, 2, 3)}, 0},
				"ReLU":                 {[]nn.Layer{new(nn.ReLU)}, 0},
				"Dropout":              {[]nn.Layer{&nn.Dropout{P: 0.3}}, 0},
				"2×2 MaxPool2D":        {[]nn.Layer{pool(2, 2, 0)}, 0},
				"4×4 MaxPool2D":        {[]nn.Layer{pool(4, 1, 2)}, 0},
				"GlobalAvgPool":        {[]nn.Layer{&nn.GlobalAvgPool{Height: opHeight, Width: opWidth}}, 0},
				"BatchNorm":            {[]nn.Layer{norm()}, 0},
				"BatchNorm, ReLU":      {[]nn.Layer{norm(), new(nn.ReLU)}, 0},
				"BatchNorm, pooling":   {[]nn.Layer{norm(), new(nn.ReLU), pool(3, 2, 1)}, 0},
				"BatchNorm, shortcut ": {[]nn.Layer{&nn.Residual{Main: []nn.Layer{norm()}}, new(nn.ReLU)}, 4},
			} {
				t.Run(fmt.Sprint(setting, "/", precision, "/", name), func(t *testing.T) {
					compareWithFloat64(t, e, c.net, precision, func(want, rms float64) float64 {
						allowed := roundoff*math.Abs(want) + 2e-5*rms
						if c.addend > 0 {
							allowed += roundoff * (math.Abs(want) + c.addend)
						}
						return allowed
					})
				})
			}
		}
	}
}

// compareWithFloat64 checks each output and gradient of net. The input of net is the weight of a Linear layer that
// receives one-hot rows, so the gradient of that weight is the gradient of the input.
func compareWithFloat64(t *testing.T, e *gpu.Engine, net []nn.Layer, precision string, allowed func(want, rms float64) float64) {
	const columns = opChannels * opHeight * opWidth
	r := rand.New(rand.NewPCG(1, 2))
	var y, dy []float32
	source := []nn.Layer{&nn.Linear{Name: "input", In: opRows, Out: columns}, &nn.MaxPool2D{Height: opHeight, Width: opWidth, Size: 1}}
	model := gpu.NewModel(e, append(source, net...), "input", func(out nn.Matrix, _ *batch.Batch, gradient nn.Matrix) (float64, error) {
		y, dy = slices.Clone(out.Data), roundedFloats(r, len(out.Data))
		copy(gradient.Data, dy)
		return 0, nil
	})
	model.SetPrecision(precision)
	params := map[string][]*number{}
	for _, p := range model.Params() {
		values := roundedFloats(r, p.Len())
		if p.Name == "input.bias" {
			clear(values)
		}
		p.Value, p.Grad = newGPUFloats(t, e, values), newGPUFloats(t, e, make([]float32, p.Len()))
		for _, v := range values {
			params[p.Name] = append(params[p.Name], &number{value: float64(v)})
		}
	}
	oneHot, x := make([]float32, opRows*opRows), []*number(nil)
	for row := range opRows {
		oneHot[row*opRows+row] = 1
		for column := range columns {
			x = append(x, params["input.weight"][column*opRows+row])
		}
	}
	b := newBatch(t, batch.Step{Samples: []int{0, 1, 2, 3, 4}}, batch.Values("input", oneHot, opRows))
	_, err := model.Step(t.Context(), copyToGPU(t, e, b), 1, func(int) {})
	must(t, err)

	var steps tape
	for _, l := range net {
		x = steps.forward(l, x, params)
	}
	for i, v := range x {
		v.gradient += float64(dy[i])
	}
	for _, step := range slices.Backward(steps) {
		step()
	}
	check := func(label string, got []float32, want []*number, field func(*number) float64) {
		rms := 0.0
		for _, w := range want {
			rms = math.Hypot(rms, field(w)/math.Sqrt(float64(len(want))))
		}
		for i, w := range want {
			if !(math.Abs(float64(got[i])-field(w)) <= allowed(field(w), rms)) {
				t.Fatalf("%s: value %d is %v, want %v", label, i, got[i], field(w))
			}
		}
	}
	check("output", y, x, func(n *number) float64 { return n.value })
	for _, p := range model.Params() {
		if p.Name != "input.bias" {
			check("gradient of "+p.Name, readFloats(t, p.Grad), params[p.Name], func(n *number) float64 { return n.gradient })
		}
	}
}

// A weight of 1+2^-14 survives only where the precision keeps all bits of float32. TF32 applies to convolutions alone.
// One model changes between all precisions.
func TestPrecisionSelectsTheRounding(t *testing.T) {
	const size, weight = 64, 1 + 0x1p-14
	e := openGPU(t)
	b := copyToGPU(t, e, newBatch(t, batch.Step{Samples: make([]int, size)}, batch.Values("image", slices.Repeat([]float32{1}, size*size*64), size*64)))
	for i, l := range []nn.Layer{
		&nn.Linear{Name: "fc", In: size * 64, Out: size},
		&nn.Conv2D{Name: "conv", In: size, Out: size, Height: 8, Width: 8, Kernel: 1},
	} {
		params, model := l.Params(), &gpu.Classifier{Net: []nn.Layer{l}}
		weights := make([]float32, params[0].Len())
		weights[0] = weight
		params[0].Value, params[1].Value = newGPUFloats(t, e, weights), newGPUFloats(t, e, make([]float32, size))
		for precision, want := range map[string][2]bool{"float32": {true, true}, "": {true, false}, "tf32": {true, false}, "bfloat16": {false, false}} {
			model.Precision = precision
			y, err := model.Logits(t.Context(), b, nil)
			must(t, err)
			if isExact := y[0] == weight; isExact != want[i] || !isExact && y[0] != 1 {
				t.Errorf("%T in the precision %q: got %v, want all bits: %v", l, precision, y[0], want[i])
			}
		}
	}
}

func TestUnavailablePrecisionsAreErrors(t *testing.T) {
	for _, c := range []struct{ variable, value, precision, want string }{
		{"SIM_SEED", "", "float16", `invalid precision "float16"`},
		{"SHARDFEED_CUDNN", "none", "bfloat16", "bfloat16 requires cuDNN 9"},
		{"SIM_CUDNN_REFUSE", "gpu", "bfloat16", "bfloat16 requires cuDNN 9"},
		{"SIM_CAPABILITY", "75", "bfloat16", "requires compute capability 8.0 (Ampere) or later, but GPU 0 (cudasim device 0) has 7.5"},
	} {
		t.Run(c.variable, func(t *testing.T) {
			requireSimulator(t)
			t.Setenv(c.variable, c.value)
			e := openGPU(t)
			p, b := newModelPair(t, e, smallCNN, nil), randomBatch[int64](t, 1, 4, 144, 4, 0)
			p.device.Precision = c.precision
			_, err := p.device.Predict(t.Context(), copyToGPU(t, e, b), nil)
			wantError(t, "Predict", err, c.want)
			p.device.Precision = "float32"
			p.checkLogitsMatch(t, "in float32", e, b)
		})
	}
}

// If cuDNN accepts a convolution but refuses to compute it, the step still succeeds. The plain convolution that replaces
// it adds up the weights' gradient over two groups of images.
func TestLateRefusalSelectsPlainConvolution(t *testing.T) {
	requireSimulator(t)
	e := openGPU(t)
	_, err := e.CuDNN()
	must(t, err)
	t.Setenv("SIM_CUDNN_REFUSE", "gpu")
	p := newModelPair(t, e, func() []nn.Layer {
		return []nn.Layer{
			&nn.Conv2D{Name: "conv", In: 1, Out: 2, Height: 64, Width: 64, Kernel: 19, Padding: 9}, // 6 million patch values
			&nn.GlobalAvgPool{Height: 64, Width: 64},
		}
	}, nil)
	b := randomBatch[int64](t, 1, 3, 64*64, 2, 0)
	_, err = p.device.Step(t.Context(), copyToGPU(t, e, b), 1, func(int) {})
	_, hostErr := p.host.Step(t.Context(), b, 1, func(int) {})
	must(t, err, hostErr)
	checkClose(t, "gradient", readFloats(t, p.device.Params()[0].Grad), p.host.Params()[0].Grad.Host, 1e-4)
}

// A missing library, a refused GPU and a refused shape each cause one warning, unless the user has disabled cuDNN.
func TestPlainConvolutionWarnsOnce(t *testing.T) {
	for setting, want := range map[string]int{
		"SIM_CUDNN_REFUSE=": 0, "SHARDFEED_CUDNN=none": 0, "SHARDFEED_CUDNN=/nowhere": 1, "SIM_CUDNN_REFUSE=gpu": 1, "SIM_CUDNN_REFUSE=strided": 1,
	} {
		t.Run(setting, func(t *testing.T) {
			requireSimulator(t)
			name, value, _ := strings.Cut(setting, "=")
			t.Setenv(name, value)
			var output strings.Builder
			defer log.SetOutput(log.Writer())
			log.SetOutput(&output)
			e := openGPU(t)
			p := newModelPair(t, e, smallResNet, nil)
			for rows := 2; rows < 4; rows++ {
				p.checkLogitsMatch(t, "logits", e, randomBatch[int64](t, 1, rows, 144, 4, 0))
			}
			if got := strings.Count(output.String(), "without cuDNN"); got != want {
				t.Errorf("got %d warnings, want %d:\n%s", got, want, &output)
			}
		})
	}
}
