// Package winograd computes 3×3 convolutions with a stride of 1, and their gradients, with Winograd's algorithm
// F(4×4, 3×3). For a tile of 4×4 outputs, it needs 36 multiplications for each pair of channels instead of 144.
//
// The 6×6 patch of inputs under each tile is transformed to 36 values, and so is each 3×3 kernel. The values with the
// same index form a plane, which is a matrix with one column for each channel. One matrix product for each plane sums
// over the input channels, and a last transform turns the 36 sums into the tile.
//
// Weights are transformed a block at a time, just before they are used, and are never kept. Results don't depend on
// the number of threads, or on the instruction set of the matrix kernel. A sample's output and input gradient don't
// depend on the other samples. A NaN or an infinity can turn a whole tile into NaN.
package winograd

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

const (
	kernelSide = 3
	numTaps    = kernelSide * kernelSide // the number of weights for each pair of channels
	tileSide   = 4
	patchSide  = tileSide + kernelSide - 1
	numPlanes  = patchSide * patchSide
)

// These sizes affect rounding, so they must be the same for all CPUs and thread counts.
const (
	// blockChannels is the number of input channels in each matrix product.
	blockChannels = 64
	// maxChunkTiles is the number of tiles in each matrix product, unless a single row of tiles has more. It limits the
	// scratch memory. Each chunk transforms the weights again.
	maxChunkTiles = 128
)

// Conv describes a convolution. Its methods take images as [samples channels height width], and weights as
// [Out In 3 3]. Their team must come from gemm.NewPanelTeam.
type Conv struct {
	In, Out       int // the number of channels
	Height, Width int // the size of an input image
	Padding       int
}

func (c Conv) input(data []float32) images { return images{data, c.In, c.Height, c.Width} }

func (c Conv) output(data []float32) images {
	growth := 2*c.Padding - (kernelSide - 1)
	return images{data, c.Out, c.Height + growth, c.Width + growth}
}

// IsFaster reports whether this package supports c, and computes it faster than a direct convolution does, even for a
// single sample.
func (c Conv) IsFaster() bool {
	const (
		minChannels      = 16 // with fewer, transforming the images costs more than it saves
		minPixelsPerTile = 9  // the part of a tile that extends past the image is wasted
	)
	if c.Padding < 0 || c.Padding >= kernelSide || min(c.In, c.Out) < minChannels {
		return false
	}
	y := c.output(nil)
	tiles := y.tiles()
	return y.area() >= max(c.minArea(), minPixelsPerTile*tiles.down*tiles.across)
}

// minArea returns the number of output pixels from which the savings exceed the cost of transforming the weights.
func (c Conv) minArea() int {
	const widestKernel = 32 // channels are padded to a multiple of the matrix kernel's width
	narrow, wide := min(c.In, c.Out), max(c.In, c.Out)
	isPadded := c.In%widestKernel != 0 || c.Out%widestKernel != 0
	switch {
	case isPadded || wide > 2*narrow:
		return 16 * 16
	case wide > 64: // the weights don't stay in the CPU cache
		return 10 * 10
	}
	return 8 * 8
}

// Forward sets y to the convolution of x, and adds bias unless it is nil.
func (c Conv) Forward(team *gemm.Team, y, x, weight, bias []float32) {
	job := convolution{dst: c.output(y), src: c.input(x), padding: c.Padding, weight: weight, bias: bias}
	job.run(team)
}

// Backward sets dx to the gradient with respect to the input, which is a convolution of dy with flipped weights.
func (c Conv) Backward(team *gemm.Team, dx, dy, weight []float32) {
	job := convolution{
		dst: c.input(dx), src: c.output(dy), padding: kernelSide - 1 - c.Padding, weight: weight, isBackward: true,
	}
	job.run(team)
}

// AddWeightGradient adds the gradient with respect to the weight to grad.
func (c Conv) AddWeightGradient(team *gemm.Team, grad, x, dy []float32) {
	job := weightGradient{grad: grad, x: c.input(x), dy: c.output(dy), padding: c.Padding}
	job.run(team)
}

// span is the range of integers [from, to).
type span struct{ from, to int }

func (s span) len() int { return s.to - s.from }

// blocks calls f for consecutive parts of s that have the given size. The last one may be smaller.
func (s span) blocks(size int, f func(index int, block span)) {
	for i := range intmath.CeilDiv(s.len(), size) {
		f(i, span{s.from + i*size, min(s.from+(i+1)*size, s.to)})
	}
}

// part returns one of numParts nearly equal parts of [0, n), which start at multiples of unit. No part is empty if
// numParts is at most intmath.CeilDiv(n, unit).
func part(n, unit, numParts, index int) span {
	units := intmath.CeilDiv(n, unit)
	start := func(i int) int { return min(n, (i*(units/numParts)+min(i, units%numParts))*unit) }
	return span{start(index), start(index + 1)}
}
