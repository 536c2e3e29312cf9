package nn

import (
	"cmp"
	"fmt"
	"math"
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
	argmax   []int // index in x.Data of each window's maximum; covers only one output row if isTiled
}

// OutputSize returns the height and width of an output image. A dimension is 0 if
// the window is larger than the padded input.
func (l *MaxPool2D) OutputSize() (height, width int) {
	return outputLength(l.Height, l.Size, l.stride(), l.Padding), outputLength(l.Width, l.Size, l.stride(), l.Padding)
}

func (l *MaxPool2D) stride() int { return max(cmp.Or(l.Stride, l.Size), 1) }

// isTiled reports whether the pooling windows tile the input with no overlap, gaps or padding, which enables a fast
// path.
func (l *MaxPool2D) isTiled() bool { return l.stride() == l.Size && l.Padding == 0 }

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
	if !l.isTiled() {
		l.findMaxima(y, !p.isPooling())
		return y, nil
	}
	l.forEachOutputLine(func(line []float32, first int) {
		for j := range line {
			line[j] = float32(math.Inf(-1))
		}
		for k := range l.Size * l.Size {
			src := x.Data[l.inputIndex(first, k):]
			for j, v := range line {
				line[j] = max(v, src[j*l.Size])
			}
		}
	}, y.Data)
	return y, nil
}

// findMaxima writes the maximum of each pooling window to out, for any stride and padding. If saveIndices is true, it
// also records their positions in l.argmax for the backward pass.
func (l *MaxPool2D) findMaxima(out Matrix, saveIndices bool) {
	height, width := l.OutputSize()
	l.argmax = l.argmax[:0]
	for i := range out.Data {
		plane := i / (height * width) * l.Height * l.Width
		top := i/width%height*l.stride() - l.Padding
		left := i%width*l.stride() - l.Padding
		best := -1
		for y := max(top, 0); y < min(top+l.Size, l.Height); y++ {
			for x := max(left, 0); x < min(left+l.Size, l.Width); x++ {
				at := plane + y*l.Width + x
				v := l.x.Data[at]
				if best < 0 || v > l.x.Data[best] || math.IsNaN(float64(v)) {
					best = at
				}
			}
		}
		out.Data[i] = l.x.Data[best]
		if saveIndices {
			l.argmax = append(l.argmax, best)
		}
	}
}

// Backward returns dy at the indexes of the maxima, and 0 elsewhere. If a
// window has several equal maxima, the first one receives the gradient.
func (l *MaxPool2D) Backward(_ *Pass, dy Matrix) (Matrix, error) {
	if err := l.restoreActivations(); err != nil {
		return Matrix{}, err
	}
	l.dx = l.dx.Resize(l.x.Rows, l.x.Cols)
	clear(l.dx.Data)
	if !l.isTiled() {
		for i, at := range l.argmax {
			l.dx.Data[at] += dy.Data[i]
		}
		return l.dx, nil
	}
	if len(l.argmax) < l.Width/l.Size {
		l.argmax = make([]int, l.Width/l.Size)
	}
	y := l.y.Data
	l.forEachOutputLine(func(dy []float32, first int) {
		at := l.argmax[:len(dy)]
		for j := range at {
			at[j] = first + j*l.Size
		}
		for k := l.Size*l.Size - 1; k >= 0; k-- {
			i := l.inputIndex(first, k)
			src := l.x.Data[i:]
			for j, v := range y[:len(dy)] {
				a := at[j]
				if src[j*l.Size] == v {
					a = i + j*l.Size
				}
				at[j] = a
			}
		}
		for j, v := range dy {
			l.dx.Data[at[j]] = v
		}
		y = y[len(dy):]
	}, dy.Data)
	return l.dx, nil
}

// forEachOutputLine calls f for each row of pixels in data, which is laid out like the layer's output. The second
// argument to f is the index in l.x.Data at which the row's first pooling window starts.
func (l *MaxPool2D) forEachOutputLine(f func(line []float32, first int), data []float32) {
	width := l.Width / l.Size
	for plane := 0; plane < len(l.x.Data); plane += l.Height * l.Width {
		for i := range l.Height / l.Size {
			f(data[:width:width], plane+i*l.Size*l.Width)
			data = data[width:]
		}
	}
}

// inputIndex returns the index in l.x.Data of the k-th element, in row-major order, of the pooling window that starts
// at windowStart.
func (l *MaxPool2D) inputIndex(windowStart, k int) int {
	return windowStart + k/l.Size*l.Width + k%l.Size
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
		y.Data[i] = float32(sum(x.Data[i*plane:][:plane]) / float64(plane))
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
