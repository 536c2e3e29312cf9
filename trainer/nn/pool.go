package nn

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// MaxPool2D returns the maximum of each Size×Size window, like PyTorch's
// nn.MaxPool2d. It ignores incomplete windows at the right and bottom edges.
type MaxPool2D struct {
	noParams
	Height, Width, Size int
	Stride              int // distance between windows; 0 means Size
	Padding             int // how far windows extend past each edge; at most Size/2

	recomputer
	x, y, dx Matrix
	windows  simd.Pooling // the windows of the last Forward
	argmax   []int32      // index of each window's maximum within its channel
}

// OutputSize returns the height and width of an output image. A dimension is 0 if
// the window is larger than the padded input.
func (l *MaxPool2D) OutputSize() (height, width int) {
	return outputLength(l.Height, l.Size, l.stride(), l.Padding), outputLength(l.Width, l.Size, l.stride(), l.Padding)
}

func (l *MaxPool2D) stride() int { return max(cmp.Or(l.Stride, l.Size), 1) }

func (l *MaxPool2D) name() string { return "MaxPool2D" }

func (l *MaxPool2D) outputShape(in shape) (shape, error) {
	height, width := l.OutputSize()
	if l.Size < 1 || height*width == 0 {
		return shape{}, fmt.Errorf("layer MaxPool2D: invalid window %d×%d for input size %d×%d: "+
			"the window must be at least 1×1 and fit inside the padded input", l.Size, l.Size, l.Height, l.Width)
	}
	if l.Stride < 0 || l.Padding < 0 || l.Padding > l.Size/2 {
		return shape{}, fmt.Errorf("layer MaxPool2D: invalid Stride %d or Padding %d: "+
			"both must be non-negative, and Padding must be at most half of Size (%d)", l.Stride, l.Padding, l.Size)
	}
	if int64(l.Height)*int64(l.Width) > math.MaxInt32 {
		return shape{}, fmt.Errorf("layer MaxPool2D: invalid input size %d×%d: an image must have fewer than 2^31 pixels", l.Height, l.Width)
	}
	channels, err := in.inferChannels(l.name(), l.Height, l.Width)
	return imageShape(channels, height, width), err
}

// Forward returns the maximum of each window, which is NaN if the window contains a NaN.
// It returns an error if the window is larger than the image.
func (l *MaxPool2D) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	l.x = x
	l.recordForward(p)
	y := p.allocOutput(&l.y, x.Rows, out)
	height, width := l.OutputSize()
	l.windows = simd.Pooling{
		Height: l.Height, Width: l.Width, OutHeight: height, OutWidth: width,
		Size: l.Size, Stride: l.stride(), Padding: l.Padding,
	}
	l.argmax = l.argmax[:0]
	if !p.isPooling() { // inference with pooled buffers keeps nothing for a backward pass
		l.argmax = slices.Grow(l.argmax, len(y.Data))[:len(y.Data)]
	}
	l.windows.Maxima(y.Data, l.argmax, x.Data)
	return y, nil
}

// Backward returns dy at the indexes of the maxima, and 0 elsewhere. If a
// window has several equal maxima, the first one receives the gradient.
func (l *MaxPool2D) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(l.x.Rows, l.x.Cols)
	l.windows.Gradient(l.dx.Data, dy.Data, l.argmax)
	return l.dx, nil
}

// GlobalAvgPool returns the mean of each channel, as PyTorch's
// nn.AdaptiveAvgPool2d(1) and nn.Flatten.
type GlobalAvgPool struct {
	Height, Width int // size of an input image

	noParams
	y, dx Matrix
}

func (l *GlobalAvgPool) name() string { return "GlobalAvgPool" }

func (l *GlobalAvgPool) outputShape(in shape) (shape, error) {
	channels, err := in.inferChannels(l.name(), l.Height, l.Width)
	return featureShape(channels), err
}

// Forward returns one value for each channel.
func (l *GlobalAvgPool) Forward(p *Pass, x Matrix) (Matrix, error) {
	out, err := p.enterLayer(l, x)
	if err != nil {
		return Matrix{}, err
	}
	y := p.allocOutput(&l.y, x.Rows, out)
	plane := l.Height * l.Width
	for i := range y.Data {
		y.Data[i] = float32(simd.Sum(x.Data[i*plane:][:plane]) / float64(plane))
	}
	return y, nil
}

// Backward spreads each value of dy evenly over its channel.
func (l *GlobalAvgPool) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	plane := l.Height * l.Width
	l.dx = l.dx.Resize(dy.Rows, dy.Cols*plane)
	for i, v := range dy.Data[:dy.Rows*dy.Cols] {
		share := v / float32(plane)
		dx := l.dx.Data[i*plane:][:plane]
		for j := range dx {
			dx[j] = share
		}
	}
	return l.dx, nil
}
