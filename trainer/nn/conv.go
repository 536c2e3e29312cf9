package nn

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/viterin/vek/vek32"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/winograd"
)

// Conv2D is a two-dimensional convolution, as PyTorch's nn.Conv2d. Its
// parameters are Name.weight, of shape [Out In Kernel Kernel], and Name.bias,
// of shape [Out], unless NoBias is set.
//
// 3×3 convolutions with a stride of 1 use Winograd's algorithm, unless they have few
// channels or small images. The choice depends only on the layer's fields. The
// algorithm's relative error is about 1e-6. With it, a NaN or an infinity in the input
// can turn outputs up to four pixels away into NaN.
type Conv2D struct {
	Name          string
	In, Out       int  // number of input and output channels
	Height, Width int  // size of an input image
	Kernel        int  // height and width of the kernel
	Stride        int  // distance between positions of the kernel; 0 means 1
	Padding       int  // number of zeros at each edge of the image
	NoBias        bool // omits the bias, as is usual before a BatchNorm

	affine
	recomputer
	useFanOutInit         bool // whether to use Kaiming fan-out initialization, as torchvision's ResNets do
	x, y, dx              Matrix
	scratches             convScratches
	directTeam, panelTeam *gemm.Team // the threads for a direct convolution, and for Winograd's algorithm
}

// Size returns the height and width of an output image. Both are 0 if the
// kernel is larger than the padded input.
func (l *Conv2D) Size() (height, width int) {
	return outputLength(l.Height, l.Kernel, l.stride(), l.Padding), outputLength(l.Width, l.Kernel, l.stride(), l.Padding)
}

// outputLength returns the output size of a convolution or pooling operation along a dimension whose input size is n.
func outputLength(n, kernel, stride, padding int) int {
	return max(0, (n+2*padding-kernel+stride)/stride)
}

func (l *Conv2D) stride() int { return max(l.Stride, 1) }

// outputArea returns the number of pixels in one output channel.
func (l *Conv2D) outputArea() int { h, w := l.Size(); return h * w }

// fanIn returns the number of input values that contribute to each output value.
func (l *Conv2D) fanIn() int { return l.In * l.Kernel * l.Kernel }

// asWinograd describes the layer for Winograd's algorithm, and reports whether to use it. The choice must depend only
// on the layer's shape, so that a sample's output is the same in any batch, and with any CPU and number of threads.
func (l *Conv2D) asWinograd() (conv winograd.Conv, ok bool) {
	conv = winograd.Conv{In: l.In, Out: l.Out, Height: l.Height, Width: l.Width, Padding: l.Padding}
	return conv, l.Kernel == 3 && l.stride() == 1 && conv.IsFaster()
}

// winogradTeam returns l.panelTeam, which it creates on first use.
func (l *Conv2D) winogradTeam() *gemm.Team {
	if l.panelTeam == nil {
		l.panelTeam = gemm.NewPanelTeam(l.multiplier())
	}
	return l.panelTeam
}

// Params returns the weight and, unless NoBias is set, the bias.
func (l *Conv2D) Params() []*trainer.Param {
	fields := paramSpec{name: l.Name, in: l.In, out: l.Out, kernel: l.Kernel, noBias: l.NoBias}
	if l.isStale(fields) {
		params := newWeightAndBias(l.Name, l.Out, l.In, l.Kernel, l.Kernel)
		if l.NoBias {
			params = params[:1]
		}
		l.replace(fields, params)
	}
	return l.params
}

// Init sets weight and bias to random values between ±1/√(In·Kernel²), as
// PyTorch does. The convolutions of [ResNet18] and [ResNet34] differ.
func (l *Conv2D) Init(r *rand.Rand) {
	uniformParams := l.Params()
	if l.useFanOutInit {
		weight := l.params[0].Value.Host
		deviation := math.Sqrt(2 / float64(l.Out*l.Kernel*l.Kernel))
		for i := range weight {
			weight[i] = float32(r.NormFloat64() * deviation)
		}
		uniformParams = uniformParams[1:]
	}
	initUniform(r, uniformParams, l.fanIn())
}

func (l *Conv2D) name() string { return cmp.Or(l.Name, "Conv2D") }

func (l *Conv2D) outputShape(in shape) (shape, error) {
	if min(l.In, l.Out, l.Kernel) < 1 {
		return shape{}, fmt.Errorf("layer %s: In (%d), Out (%d) and Kernel (%d) must all be at least 1",
			l.Name, l.In, l.Out, l.Kernel)
	}
	if l.outputArea() == 0 {
		return shape{}, fmt.Errorf("layer %s: kernel size %d×%d is larger than input size %d×%d with padding %d",
			l.Name, l.Kernel, l.Kernel, l.Height, l.Width, l.Padding)
	}
	height, width := l.Size()
	return imageShape(l.Out, height, width), in.check(l.name(), imageShape(l.In, l.Height, l.Width))
}

// Forward returns the convolution of x. It returns an error if the kernel is
// larger than the padded input.
func (l *Conv2D) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	p.warnIfWrongLayout(l, x)
	if p.isInference() {
		l.scratches.swap(&p.trace.pool.conv)
		defer l.scratches.swap(&p.trace.pool.conv)
	}
	l.x = x
	l.recordForward(p)
	y := p.allocOutput(&l.y, x.Rows, out)
	weight := l.Params()[0].Value.Host
	if conv, ok := l.asWinograd(); ok {
		conv.Forward(l.winogradTeam(), y.Data, x.Data, weight, l.biases())
	} else {
		l.forEachChunk(p.multiplier(&l.affine), y, 1, convWorker.forward)
	}
	return y, nil
}

// biases returns the values of the bias, or nil if there is none.
func (l *Conv2D) biases() []float32 {
	if l.NoBias {
		return nil
	}
	return l.params[1].Value.Host
}

// forward computes a chunk of y.
func (w convWorker) forward(y Matrix, chunk convChunk) {
	w.unfold(chunk)
	w.byChannel = gemm.Grow(w.byChannel, w.Out*chunk.pixels())
	w.mul.Multiply(gemm.Product{
		Layout: gemm.NN, C: w.byChannel, A: w.params[0].Value.Host, B: w.cols,
		M: w.Out, N: chunk.pixels(), K: w.fanIn(),
	})
	for channel, bias := range w.biases() {
		vek32.AddNumber_Inplace(w.byChannel[channel*chunk.pixels():][:chunk.pixels()], bias)
	}
	w.groupBySample(y, chunk)
}

// Gradient adds the gradients of weight and bias.
func (l *Conv2D) Gradient(dy Matrix) {
	if l.restoreActivations() != nil {
		return
	}
	weight, area := l.params[0], l.outputArea()
	if !l.NoBias && isTrainable(l.params[1]) {
		bias := l.params[1]
		for o := range l.Out {
			total := 0.0
			for row := range dy.Rows {
				total += simd.Sum(dy.Row(row)[o*area:][:area])
			}
			bias.Grad.Host[o] += float32(total)
		}
	}
	if weight.Role != trainer.Trained {
		return
	}
	if conv, ok := l.asWinograd(); ok {
		conv.AddWeightGradient(l.winogradTeam(), weight.Grad.Host, l.x.Data, dy.Data[:l.x.Rows*l.Out*area])
	} else {
		l.addDirectGradient(dy)
	}
}

// addWeightGradient adds the gradient of the weight for the output channels [from, to).
func (w convWorker) addWeightGradient(dy Matrix, from, to int) {
	for chunk := range w.chunks {
		w.unfold(chunk)
		w.groupByChannel(dy, chunk, from, to)
		w.mul.Multiply(gemm.Product{
			Layout: gemm.NT, Mode: gemm.Accumulate,
			C: w.params[0].Grad.Host[from*w.fanIn():], A: w.byChannel[from*chunk.pixels():], B: w.cols,
			M: to - from, N: w.fanIn(), K: chunk.pixels(),
		})
	}
}

// Backward returns the gradient with respect to x.
func (l *Conv2D) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(dy.Rows, l.In*l.Height*l.Width)
	if conv, ok := l.asWinograd(); ok {
		conv.Backward(l.winogradTeam(), l.dx.Data, dy.Data, l.params[0].Value.Host)
		return l.dx, nil
	}
	clear(l.dx.Data)
	// The chunks of one sample add to overlapping lines of dx.
	l.forEachChunk(l.multiplier(), dy, l.chunksPerSample(), convWorker.backward)
	return l.dx, nil
}

// backward adds the gradient from a chunk of dy to dx.
func (w convWorker) backward(dy Matrix, chunk convChunk) {
	w.groupByChannel(dy, chunk, 0, w.Out)
	w.cols = gemm.Grow(w.cols, w.fanIn()*chunk.pixels())
	w.mul.Multiply(gemm.Product{
		Layout: gemm.TN, C: w.cols, A: w.params[0].Value.Host, B: w.byChannel,
		M: w.fanIn(), N: chunk.pixels(), K: w.Out,
	})
	w.fold(chunk)
}
