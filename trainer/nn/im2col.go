package nn

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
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

// chunkSize returns the number of samples and of output lines in a chunk. Its matrices are wide enough to multiply
// efficiently, but still fit in the CPU cache.
func (l *Conv2D) chunkSize() (samples, lines int) {
	const maxPixels = 512
	// Large images usually have few channels, so unfolding takes more of the time. Smaller chunks speed it up.
	const maxPixelsOfPartialImage = 256
	height, width := l.Size()
	if height*width > maxPixels {
		return 1, max(1, maxPixelsOfPartialImage/width)
	}
	return maxPixels / (height * width), height
}

func (l *Conv2D) chunksPerSample() int {
	_, lines := l.chunkSize()
	height, _ := l.Size()
	return intmath.CeilDiv(height, lines)
}

func (l *Conv2D) numChunks() int {
	samples, _ := l.chunkSize()
	return intmath.CeilDiv(l.x.Rows, samples) * l.chunksPerSample()
}

// chunk returns the i-th chunk of the current batch.
func (l *Conv2D) chunk(i int) convChunk {
	samples, lines := l.chunkSize()
	height, width := l.Size()
	perSample := l.chunksPerSample()
	sample, line := i/perSample*samples, i%perSample*lines
	return convChunk{sample, min(samples, l.x.Rows-sample), line, min(lines, height-line), width}
}

// chunks yields the chunks of the current batch in order.
func (l *Conv2D) chunks(yield func(convChunk) bool) {
	for i := range l.numChunks() {
		if !yield(l.chunk(i)) {
			return
		}
	}
}

// outputViews locates the chunk's i-th sample in output, which is y or dy, and in w.byChannel. Both results have one
// row per channel, and chunk.area() columns.
func (w convWorker) outputViews(output Matrix, chunk convChunk, i int) (inOutput, inScratch simd.Strided) {
	inOutput = simd.Strided{Data: output.Row(chunk.firstSample + i)[chunk.firstLine*chunk.width:], Stride: w.outputArea()}
	inScratch = simd.Strided{Data: w.byChannel[i*chunk.area():], Stride: chunk.pixels()}
	return inOutput, inScratch
}

// groupByChannel copies the channels [from, to) of a chunk of dy into w.byChannel, so that row i of that matrix holds
// channel i of all the chunk's samples.
func (w convWorker) groupByChannel(dy Matrix, chunk convChunk, from, to int) {
	w.byChannel = gemm.Grow(w.byChannel, w.Out*chunk.pixels())
	for i := range chunk.samples {
		inOutput, inScratch := w.outputViews(dy, chunk, i)
		simd.Copy(inScratch.From(from, 0), inOutput.From(from, 0), to-from, chunk.area())
	}
}

// groupBySample is the inverse of groupByChannel: it copies w.byChannel into a chunk of y.
func (w convWorker) groupBySample(y Matrix, chunk convChunk) {
	for i := range chunk.samples {
		inOutput, inScratch := w.outputViews(y, chunk, i)
		simd.Copy(inOutput, inScratch, w.Out, chunk.area())
	}
}

// unfold expands the input of a chunk into w.cols (im2col), like PyTorch's nn.Unfold. Each row of w.cols holds the
// input values that one kernel weight multiplies, with zeros for padding.
func (w convWorker) unfold(chunk convChunk) {
	w.cols = gemm.Grow(w.cols, w.fanIn()*chunk.pixels())
	regions, stride := w.findRegions(chunk), w.stride()
	for channel := range w.In {
		cols, image := w.channelViews(w.x, chunk, channel)
		if w.Padding > 0 {
			clear(cols.Data)
		}
		for _, r := range regions {
			simd.Subsample(cols.From(0, r.colsOffset), image.From(0, r.imageOffset), r.height, r.width, stride)
		}
	}
}

// fold is the backward pass of unfold (col2im): it adds the gradients in w.cols to w.dx.
func (w convWorker) fold(chunk convChunk) {
	regions, stride := w.findRegions(chunk), w.stride()
	for channel := range w.In {
		cols, image := w.channelViews(w.dx, chunk, channel)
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

// channelViews locates an input channel of a chunk in w.cols and in input, which is x or dx. In both results, moving
// down by one row corresponds to the next output line.
func (w convWorker) channelViews(input Matrix, chunk convChunk, channel int) (cols, image simd.Strided) {
	size := w.Kernel * w.Kernel * chunk.pixels()
	cols = simd.Strided{Data: w.cols[channel*size:][:size], Stride: chunk.width}
	image = simd.Strided{Data: input.Data[(chunk.firstSample*w.In+channel)*w.Height*w.Width:], Stride: w.stride() * w.Width}
	return cols, image
}

// inputRegion is the rectangle of input values that one kernel weight multiplies in one sample, excluding padding.
type inputRegion struct {
	colsOffset, imageOffset int // where the rectangle starts in the results of channelViews
	height, width           int // its size, in output pixels
}

// findRegions returns the nonempty input regions of a chunk, which are the same in each channel. The result is valid
// until the next call.
func (w convWorker) findRegions(chunk convChunk) []inputRegion {
	w.regions = w.regions[:0]
	stride := w.stride()
	for ky := range w.Kernel {
		top, bottom := w.unpaddedRange(ky, w.Height, chunk.firstLine, chunk.firstLine+chunk.lines)
		for kx := range w.Kernel {
			left, right := w.unpaddedRange(kx, w.Width, 0, chunk.width)
			if top >= bottom || left >= right {
				continue
			}
			region := inputRegion{
				colsOffset:  (ky*w.Kernel+kx)*chunk.pixels() + (top-chunk.firstLine)*chunk.width + left,
				imageOffset: (top*stride+ky-w.Padding)*w.Width + left*stride + kx - w.Padding,
				height:      bottom - top,
				width:       right - left,
			}
			for range chunk.samples {
				w.regions = append(w.regions, region)
				region.colsOffset += chunk.area()
				region.imageOffset += w.In * w.Height * w.Width
			}
		}
	}
	return w.regions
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
