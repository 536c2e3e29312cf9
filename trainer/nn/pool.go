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
	argmax   []int // index in x.Data of each window's maximum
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
	saveIndices := !p.isPooling() // inference with pooled buffers keeps nothing for a backward pass
	l.findMaxima(y.Data, saveIndices)
	return y, nil
}

// findMaxima writes the maximum of each pooling window to out. If saveIndices is true, it also records their positions
// in l.argmax for the backward pass. Otherwise, l.argmax is only scratch memory for one line.
func (l *MaxPool2D) findMaxima(out []float32, saveIndices bool) {
	height, width := l.OutputSize()
	stride, numIndices := l.stride(), width
	if saveIndices {
		numIndices = len(out)
	}
	l.argmax = slices.Grow(l.argmax[:0], numIndices)[:numIndices]
	argmax := l.argmax
	for plane := 0; len(out) > 0; plane += l.Height * l.Width {
		for line := range height {
			top := line*stride - l.Padding
			from, to := plane+max(top, 0)*l.Width, plane+min(top+l.Size, l.Height)*l.Width
			if l.Size == 2 && l.Padding == 0 {
				pool2x2(out[:width], argmax, l.x.Data, from, l.Width, stride)
			} else {
				for i := range width {
					left := i*stride - l.Padding
					first, end := max(left, 0), min(left+l.Size, l.Width)
					out[i], argmax[i] = windowMaximum(l.x.Data[:to], from+first, end-first, l.Width)
				}
			}
			out = out[width:]
			if saveIndices {
				argmax = argmax[width:]
			}
		}
	}
}

// windowMaximum returns the maximum of a window and its index in image. The window starts at image[corner], and extends
// down to the last line of image.
func windowMaximum(image []float32, corner, width, imageWidth int) (float32, int) {
	best := candidateAt(image, corner)
	for start := corner; start < len(image); start += imageWidth {
		for i := start; i < start+width; i++ {
			best = larger(best, candidateAt(image, i))
		}
	}
	return best.value(), best.index
}

// pool2x2 is windowMaximum, unrolled for one line of the most common windows. The first starts at image[corner].
func pool2x2(out []float32, argmax []int, image []float32, corner, imageWidth, stride int) {
	for i := range out {
		upper := larger(candidateAt(image, corner), candidateAt(image, corner+1))
		lower := larger(candidateAt(image, corner+imageWidth), candidateAt(image, corner+imageWidth+1))
		best := larger(upper, lower)
		out[i], argmax[i] = best.value(), best.index
		corner += stride
	}
}

// candidate is a value in a pooling window. Storing it as an integer lets the compiler choose between candidates with
// conditional moves, instead of unpredictable branches.
type candidate struct {
	bits  uint32
	index int
}

func candidateAt(image []float32, index int) candidate {
	return candidate{math.Float32bits(image[index]), index}
}

func (c candidate) value() float32 { return math.Float32frombits(c.bits) }

// larger returns next if it is larger than best or is NaN, and best otherwise.
func larger(best, next candidate) candidate {
	v := next.value()
	if v > best.value() {
		best = next
	}
	if isNaN := v != v; isNaN {
		best = next
	}
	return best
}

// Backward returns dy at the indexes of the maxima, and 0 elsewhere. If a
// window has several equal maxima, the first one receives the gradient.
func (l *MaxPool2D) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(l.x.Rows, l.x.Cols)
	clear(l.dx.Data)
	for i, at := range l.argmax {
		l.dx.Data[at] += dy.Data[i]
	}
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
