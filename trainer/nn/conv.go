package nn

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/viterin/vek/vek32"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// Conv2D is a two-dimensional convolution, as PyTorch's nn.Conv2d. Its
// parameters are Name.weight, of shape [Out In Kernel Kernel], and Name.bias,
// of shape [Out], unless NoBias is set.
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
	useFanOutInit bool // whether to use Kaiming fan-out initialization, as torchvision's ResNets do
	x, y, dx      Matrix
	convScratch
	weightGrad []float32 // scratch buffer for the weight gradient
}

// convScratch holds the scratch matrices with which Conv2D computes a convolution as a matrix product: cols is the
// unfolded (im2col) input, and byChannel is the output or its gradient, with one row per channel. During inference,
// all of a model's convolutions share one convScratch.
type convScratch struct{ cols, byChannel []float32 }

func (s *convScratch) swap(other *convScratch) { *s, *other = *other, *s }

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
		l.swap(&p.trace.pool.conv)
		defer l.swap(&p.trace.pool.conv)
	}
	area := l.outputArea()
	l.x = x
	l.recordForward(p)
	y := p.allocOutput(&l.y, x.Rows, out)
	weight := l.Params()[0].Value.Host
	for from := 0; from < x.Rows; from += l.samplesPerProduct() {
		to := min(from+l.samplesPerProduct(), x.Rows)
		width := (to - from) * area
		l.unfold(from, to)
		l.byChannel = gemm.Grow(l.byChannel, l.Out*width)
		p.multiplier(&l.affine).NN(l.byChannel, weight, l.cols, l.Out, width, l.fanIn())
		for row := from; row < to; row++ {
			for o := range l.Out {
				dst := y.Row(row)[o*area:]
				src := l.byChannel[o*width+(row-from)*area:][:area]
				if l.NoBias {
					copy(dst, src)
				} else {
					vek32.AddNumber_Into(dst, src, l.params[1].Value.Host[o])
				}
			}
		}
	}
	return y, nil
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
				total += sum(dy.Row(row)[o*area:][:area])
			}
			bias.Grad.Host[o] += float32(total)
		}
	}
	if weight.Role != trainer.Trained {
		return
	}
	l.weightGrad = gemm.Grow(l.weightGrad, len(weight.Grad.Host))
	for from := 0; from < dy.Rows; from += l.samplesPerProduct() {
		to := min(from+l.samplesPerProduct(), dy.Rows)
		l.unfold(from, to)
		l.groupByChannel(dy, from, to)
		l.mul.NT(l.weightGrad, l.byChannel, l.cols, l.Out, l.fanIn(), (to-from)*area)
		vek32.Add_Inplace(weight.Grad.Host, l.weightGrad)
	}
}

// Backward returns the gradient with respect to x.
func (l *Conv2D) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(dy.Rows, l.In*l.Height*l.Width)
	clear(l.dx.Data)
	for from := 0; from < dy.Rows; from += l.samplesPerProduct() {
		to := min(from+l.samplesPerProduct(), dy.Rows)
		width := (to - from) * l.outputArea()
		l.groupByChannel(dy, from, to)
		l.cols = gemm.Grow(l.cols, l.fanIn()*width)
		clear(l.cols)
		l.mul.TN(l.cols, l.params[0].Value.Host, l.byChannel, l.fanIn(), width, l.Out)
		l.fold(from, to)
	}
	return l.dx, nil
}

// samplesPerProduct returns the number of samples to process in each matrix multiplication. It aims for matrices that
// are wide enough to be efficient, but still fit in the CPU cache.
func (l *Conv2D) samplesPerProduct() int {
	const targetWidth = 512
	return max(1, targetWidth/l.outputArea())
}

// groupByChannel copies the samples [from, to) of dy into l.byChannel, so that row i of that matrix holds channel i
// of all those samples.
func (l *Conv2D) groupByChannel(dy Matrix, from, to int) {
	area := l.outputArea()
	width := (to - from) * area
	l.byChannel = gemm.Grow(l.byChannel, l.Out*width)
	for row := from; row < to; row++ {
		for o := range l.Out {
			copy(l.byChannel[o*width+(row-from)*area:], dy.Row(row)[o*area:][:area])
		}
	}
}

// unfold expands the input samples [from, to) into l.cols (im2col), like PyTorch's nn.Unfold. Each row of l.cols
// holds the input values that one kernel weight multiplies, with zeros for padding.
func (l *Conv2D) unfold(from, to int) {
	l.cols = gemm.Grow(l.cols, l.fanIn()*(to-from)*l.outputArea())
	clear(l.cols)
	stride := l.stride()
	l.forEachSegment(from, to, func(col, offset, n int) {
		dst, src := l.cols[col:col+n], l.x.Data[offset:]
		if stride == 1 {
			copy(dst, src)
			return
		}
		for i := range dst {
			dst[i] = src[i*stride]
		}
	})
}

// fold is the backward pass of unfold (col2im): it accumulates the gradients in l.cols into the samples [from, to) of
// l.dx.
func (l *Conv2D) fold(from, to int) {
	stride := l.stride()
	l.forEachSegment(from, to, func(col, offset, n int) {
		src, dst := l.cols[col:col+n], l.dx.Data[offset:]
		for i, v := range src {
			dst[i*stride] += v
		}
	})
}

// forEachSegment enumerates the mapping between the input samples [from, to) and the im2col matrix l.cols, skipping
// padding. Each call to f describes one segment: l.cols[col:col+n] corresponds to n input values that start at
// l.x.Data[offset] and are one stride apart.
func (l *Conv2D) forEachSegment(from, to int, f func(col, offset, n int)) {
	height, width := l.Size()
	stride, col := l.stride(), 0
	for in := range l.In {
		for ky := range l.Kernel {
			for kx := range l.Kernel {
				left, right := l.unpaddedRange(kx, l.Width, width)
				for row := from; row < to; row++ {
					for oy := range height {
						if y := oy*stride + ky - l.Padding; 0 <= y && y < l.Height && left < right {
							offset := ((row*l.In+in)*l.Height+y)*l.Width + left*stride + kx - l.Padding
							f(col+left, offset, right-left)
						}
						col += width
					}
				}
			}
		}
	}
}

// unpaddedRange returns the range [from, to) of output columns for which kernel column k falls inside the image
// rather than in the padding.
func (l *Conv2D) unpaddedRange(k, inWidth, outWidth int) (from, to int) {
	stride, skip := l.stride(), k-l.Padding // output column i reads input column i·stride + skip
	if skip < 0 {
		from = (-skip + stride - 1) / stride
	}
	if skip < inWidth {
		to = min(outWidth, (inWidth-1-skip)/stride+1)
	}
	return from, to
}
