package winograd

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// This file converts between images and planes, which have one row for each tile.

// images is a batch of the shape [samples channels height width].
type images struct {
	data                    []float32
	channels, height, width int
}

func (m images) area() int { return m.height * m.width }

// from returns a matrix with one row for each channel of a sample, which starts at the given channel and line.
func (m images) from(sample, channel, line int) simd.Strided {
	return simd.Strided{Data: m.data[(sample*m.channels+channel)*m.area()+line*m.width:], Stride: m.area()}
}

// tiling is the division of a batch into tiles. Its rows of tiles are numbered consecutively through all samples.
type tiling struct{ samples, down, across int }

func (m images) tiles() tiling {
	return tiling{len(m.data) / max(1, m.channels*m.area()), intmath.CeilDiv(m.height, tileSide), intmath.CeilDiv(m.width, tileSide)}
}

func (t tiling) rows() int { return t.samples * t.down }

// numChunks returns the least number of parts into which the rows of tiles must be divided.
func (t tiling) numChunks() int { return intmath.CeilDiv(t.rows(), max(1, maxChunkTiles/t.across)) }

// work returns the number of multiplications in the matrix products of a convolution.
func (t tiling) work(in, out int) int64 {
	return numPlanes * int64(t.rows()*t.across) * int64(in) * int64(out)
}

// chunk is some consecutive rows of a tiling.
type chunk struct {
	span
	down, across int
}

func (t tiling) chunk(numChunks, index int) chunk {
	return chunk{part(t.rows(), 1, numChunks, index), t.down, t.across}
}

func (c chunk) numTiles() int { return c.len() * c.across }

// locate returns the sample and the first line of the chunk's i-th row of tiles.
func (c chunk) locate(i int) (sample, top int) {
	return (c.from + i) / c.down, (c.from + i) % c.down * tileSide
}

// imagesToPlanes transforms the given channels of a chunk of src, which is surrounded by padding zeros. Additional
// columns of dst are set to zero.
func (w *workspace) imagesToPlanes(t transform, dst planes, src images, c chunk, channels span, padding int) {
	side, cols := transformSizes[t].inputs, dst.cols
	overlap := side - tileSide // between adjacent patches
	lineLen, paddedLen := src.width*cols, unaliased((c.across*tileSide+overlap)*cols)
	w.untransformed = gemm.Grow(w.untransformed, side*lineLen)
	w.halfTransformed = gemm.Grow(w.halfTransformed, patchSide*paddedLen)
	lines, half := w.untransformed, w.halfTransformed
	clear(lines)
	clear(half)
	for i := range c.len() {
		sample, top := c.locate(i)
		numKept := 0
		if i > 0 && top > 0 {
			numKept = overlap
			copy(lines, lines[tileSide*lineLen:])
		}
		src.readLines(lines[numKept*lineLen:], cols, sample, channels, span{top - padding + numKept, top - padding + side})
		t.apply(matrices{half[padding*cols:], paddedLen, 0}, matrices{lines, lineLen, 0}, 1, lineLen)
		for line := range patchSide {
			t.apply(dst.patchLine(line, i*c.across), matrices{half[line*paddedLen:], cols, tileSide * cols}, c.across, cols)
		}
	}
}

// readLines copies some channels and lines of a sample to dst, which has cols values for each pixel. Lines outside
// the image are zero.
func (m images) readLines(dst []float32, cols, sample int, channels, lines span) {
	inside := span{max(lines.from, 0), min(lines.to, m.height)}
	if inside != lines {
		clear(dst)
	}
	if inside.len() > 0 {
		pixels := simd.Strided{Data: dst[(inside.from-lines.from)*m.width*cols:], Stride: cols}
		simd.Transpose(pixels, m.from(sample, channels.from, inside.from), channels.len(), inside.len()*m.width)
	}
}

// planesToImages transforms src to the given channels of a chunk of dst. It adds bias, unless that is nil.
func (w *workspace) planesToImages(dst images, src planes, c chunk, channels span, bias []float32) {
	cols := src.cols
	lineLen, paddedLen := dst.width*cols, unaliased(c.across*tileSide*cols)
	w.untransformed = gemm.Grow(w.untransformed, tileSide*lineLen)
	w.halfTransformed = gemm.Grow(w.halfTransformed, patchSide*paddedLen)
	pixels, half := simd.Strided{Data: w.untransformed, Stride: cols}, w.halfTransformed
	for i := range c.len() {
		for line := range patchSide {
			tiles := matrices{half[line*paddedLen:], cols, tileSide * cols}
			outputTransform.apply(tiles, src.patchLine(line, i*c.across), c.across, cols)
		}
		outputTransform.apply(matrices{pixels.Data, lineLen, 0}, matrices{half, paddedLen, 0}, 1, lineLen)
		sample, top := c.locate(i)
		numPixels := min(tileSide, dst.height-top) * dst.width
		if bias != nil {
			simd.Add(pixels, simd.Strided{Data: bias[channels.from:]}, numPixels, channels.len())
		}
		// Write only a few channels side by side, because they may all compete for the same cache set.
		channels.blocks(vectorLen, func(_ int, few span) {
			simd.Transpose(dst.from(sample, few.from, top), pixels.From(0, few.from-channels.from), numPixels, few.len())
		})
	}
}
