package nn

import (
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// Conv2D computes a convolution as matrix products. This file converts between images and the operands of those
// products.

// convChunk is the part of a batch's output that one matrix product computes: either some whole samples, or some
// lines of one large sample.
type convChunk struct {
	firstSample, samples int
	firstLine, lines     int
	width                int // the number of pixels in an output line
}

// area returns the number of output pixels that the chunk contains of each sample and channel.
func (c convChunk) area() int { return c.lines * c.width }

// pixels returns the number of output pixels in each channel, which is the width of the chunk's matrices.
func (c convChunk) pixels() int { return c.samples * c.area() }

// chunks divides the current batch into chunks whose matrices are wide enough to multiply efficiently, but still fit
// in the CPU cache.
func (l *Conv2D) chunks(yield func(convChunk) bool) {
	const maxPixels = 512
	// Large images usually have few channels, so unfolding takes more of the time. Smaller chunks speed it up.
	const maxPixelsOfPartialImage = 256
	height, width := l.Size()
	samples, lines := maxPixels/(height*width), height
	if samples == 0 {
		samples, lines = 1, max(1, maxPixelsOfPartialImage/width)
	}
	for sample := 0; sample < l.x.Rows; sample += samples {
		for line := 0; line < height; line += lines {
			if !yield(convChunk{sample, min(samples, l.x.Rows-sample), line, min(lines, height-line), width}) {
				return
			}
		}
	}
}

// outputViews locates the chunk's i-th sample in output, which is y or dy, and in l.byChannel. Both results have one
// row per channel, and chunk.area() columns.
func (l *Conv2D) outputViews(output Matrix, chunk convChunk, i int) (inOutput, inScratch simd.Strided) {
	inOutput = simd.Strided{Data: output.Row(chunk.firstSample + i)[chunk.firstLine*chunk.width:], Stride: l.outputArea()}
	inScratch = simd.Strided{Data: l.byChannel[i*chunk.area():], Stride: chunk.pixels()}
	return inOutput, inScratch
}

// groupByChannel copies a chunk of dy into l.byChannel, so that row i of that matrix holds channel i of all the
// chunk's samples.
func (l *Conv2D) groupByChannel(dy Matrix, chunk convChunk) {
	l.byChannel = gemm.Grow(l.byChannel, l.Out*chunk.pixels())
	for i := range chunk.samples {
		inOutput, inScratch := l.outputViews(dy, chunk, i)
		simd.Copy(inScratch, inOutput, l.Out, chunk.area())
	}
}

// groupBySample is the inverse of groupByChannel: it copies l.byChannel into a chunk of y.
func (l *Conv2D) groupBySample(y Matrix, chunk convChunk) {
	for i := range chunk.samples {
		inOutput, inScratch := l.outputViews(y, chunk, i)
		simd.Copy(inOutput, inScratch, l.Out, chunk.area())
	}
}

// unfold expands the input of a chunk into l.cols (im2col), like PyTorch's nn.Unfold. Each row of l.cols holds the
// input values that one kernel weight multiplies, with zeros for padding.
func (l *Conv2D) unfold(chunk convChunk) {
	l.cols = gemm.Grow(l.cols, l.fanIn()*chunk.pixels())
	regions, stride := l.findRegions(chunk), l.stride()
	for channel := range l.In {
		cols, image := l.channelViews(l.x, chunk, channel)
		if l.Padding > 0 {
			clear(cols.Data)
		}
		for _, r := range regions {
			simd.Subsample(cols.From(0, r.colsOffset), image.From(0, r.imageOffset), r.height, r.width, stride)
		}
	}
}

// fold is the backward pass of unfold (col2im): it adds the gradients in l.cols to l.dx.
func (l *Conv2D) fold(chunk convChunk) {
	regions, stride := l.findRegions(chunk), l.stride()
	for channel := range l.In {
		cols, image := l.channelViews(l.dx, chunk, channel)
		for _, r := range regions {
			addSpaced(image.From(0, r.imageOffset), cols.From(0, r.colsOffset), r.height, r.width, stride)
		}
	}
}

// addSpaced adds the rows×cols matrix src to columns 0, step, 2·step, … of dst.
func addSpaced(dst, src simd.Strided, rows, cols, step int) {
	if step == 1 {
		simd.Add(dst, src, rows, cols)
		return
	}
	for row := range rows {
		sums := dst.From(row, 0).Data
		for col, v := range src.From(row, 0).Data[:cols] {
			sums[col*step] += v
		}
	}
}

// channelViews locates an input channel of a chunk in l.cols and in input, which is x or dx. In both results, moving
// down by one row corresponds to the next output line.
func (l *Conv2D) channelViews(input Matrix, chunk convChunk, channel int) (cols, image simd.Strided) {
	size := l.Kernel * l.Kernel * chunk.pixels()
	cols = simd.Strided{Data: l.cols[channel*size:][:size], Stride: chunk.width}
	image = simd.Strided{Data: input.Data[(chunk.firstSample*l.In+channel)*l.Height*l.Width:], Stride: l.stride() * l.Width}
	return cols, image
}

// inputRegion is the rectangle of input values that one kernel weight multiplies in one sample, excluding padding.
type inputRegion struct {
	colsOffset, imageOffset int // where the rectangle starts in the results of channelViews
	height, width           int // its size, in output pixels
}

// findRegions returns the nonempty input regions of a chunk, which are the same in each channel. The result is valid
// until the next call.
func (l *Conv2D) findRegions(chunk convChunk) []inputRegion {
	l.regions = l.regions[:0]
	stride := l.stride()
	for ky := range l.Kernel {
		top, bottom := l.unpaddedRange(ky, l.Height, chunk.firstLine, chunk.firstLine+chunk.lines)
		for kx := range l.Kernel {
			left, right := l.unpaddedRange(kx, l.Width, 0, chunk.width)
			if top >= bottom || left >= right {
				continue
			}
			region := inputRegion{
				colsOffset:  (ky*l.Kernel+kx)*chunk.pixels() + (top-chunk.firstLine)*chunk.width + left,
				imageOffset: (top*stride+ky-l.Padding)*l.Width + left*stride + kx - l.Padding,
				height:      bottom - top,
				width:       right - left,
			}
			for range chunk.samples {
				l.regions = append(l.regions, region)
				region.colsOffset += chunk.area()
				region.imageOffset += l.In * l.Height * l.Width
			}
		}
	}
	return l.regions
}

// unpaddedRange narrows the range [from, to) of output positions along one axis to those for which kernel position k
// falls inside the image rather than in the padding. The image has inputSize pixels along that axis.
func (l *Conv2D) unpaddedRange(k, inputSize, from, to int) (int, int) {
	stride, offset := l.stride(), k-l.Padding // output position i reads input position i·stride + offset
	if offset >= inputSize {
		return 0, 0
	}
	return max(from, (-offset+stride-1)/stride), min(to, (inputSize-1-offset)/stride+1)
}
