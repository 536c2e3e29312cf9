package winograd

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// convolution computes an output or an input gradient. In both cases, "in" refers to the channels of src, and "out"
// to those of dst.
type convolution struct {
	dst, src     images
	padding      int
	weight, bias []float32
	isBackward   bool // whether weight is [in out 3 3] and flipped, instead of [out in 3 3]
}

func (c *convolution) run(team *gemm.Team) {
	tiles := c.dst.tiles()
	if tiles.rows() == 0 {
		return
	}
	// Prefer to give each thread its own chunks, because threads that share a chunk each have to transform it.
	threads := team.ThreadsFor(tiles.work(c.src.channels, c.dst.channels))
	numGroups := min(intmath.CeilDiv(threads, tiles.numChunks()), intmath.CeilDiv(c.dst.channels, team.TileCols))
	numChunks := min(intmath.RoundUp(tiles.numChunks(), intmath.CeilDiv(threads, numGroups)), tiles.rows())
	team.Run(threads, numChunks*numGroups, func(i, _ int, m gemm.Multiplier) {
		c.compute(team, m, tiles.chunk(numChunks, i/numGroups), part(c.dst.channels, team.TileCols, numGroups, i%numGroups))
	})
}

// compute computes the given channels of a chunk of c.dst.
func (c *convolution) compute(team *gemm.Team, m gemm.Multiplier, tiles chunk, channels span) {
	w := workspaces.Get().(*workspace)
	defer workspaces.Put(w)
	allIn, numBlocks := span{0, c.src.channels}, intmath.CeilDiv(c.src.channels, blockChannels)
	rows := intmath.RoundUp(tiles.numTiles(), team.TileRows)
	allIn.blocks(blockChannels, func(block int, in span) {
		w.imagesToPlanes(inputTransform, w.inputPlanes(block, numBlocks, rows, in), c.src, tiles, in, c.padding)
	})
	outputs := newPlanes(&w.outputs, rows, team.TileCols)
	channels.blocks(team.TileCols, func(_ int, out span) {
		mode := gemm.Overwrite
		allIn.blocks(blockChannels, func(block int, in span) {
			inputs := w.inputPlanes(block, numBlocks, rows, in)
			weights := newPlanes(&w.weights, inputs.cols, outputs.cols)
			c.weightsToPlanes(w, weights, inputs.cols, in, out)
			for i := range numPlanes {
				m.Multiply(gemm.Product{
					Layout: gemm.NN, Mode: mode, C: outputs.plane(i), A: inputs.plane(i), B: weights.plane(i),
					M: tiles.numTiles(), N: outputs.cols, K: inputs.cols,
				})
			}
			mode = gemm.Accumulate
		})
		w.planesToImages(c.dst, outputs, tiles, out, c.bias)
	})
}

// kernelsAtOnce is the number of rows of weight planes that are transformed together. They fit in the L1 cache.
const kernelsAtOnce = vectorLen

// weightsToPlanes transforms the weights that connect the channels in and out. The planes of dst have the given
// number of rows, one for each of in, and a column for each of out. Additional rows and columns are set to zero.
func (c *convolution) weightsToPlanes(w *workspace, dst planes, rows int, in, out span) {
	cols := dst.cols
	w.untransformed = gemm.Grow(w.untransformed, rows*numTaps*cols)
	if in.len() < rows || out.len() < cols {
		clear(w.untransformed)
	}
	t, taps := weightTransform, simd.Strided{Data: w.untransformed, Stride: cols}
	if c.isBackward {
		t = flippedWeightTransform
		for i := range in.len() {
			kernels := simd.Strided{Data: c.weight[((in.from+i)*c.dst.channels+out.from)*numTaps:], Stride: numTaps}
			simd.Transpose(taps.From(i*numTaps, 0), kernels, out.len(), numTaps)
		}
	} else {
		weight := simd.Strided{Data: c.weight, Stride: c.src.channels * numTaps}
		simd.Transpose(taps, weight.From(out.from, in.from*numTaps), out.len(), in.len()*numTaps)
	}
	lineLen := kernelSide * cols
	w.halfTransformed = gemm.Grow(w.halfTransformed, kernelsAtOnce*patchSide*lineLen)
	half := matrices{w.halfTransformed, lineLen, patchSide * lineLen}
	for row := 0; row < rows; row += kernelsAtOnce {
		t.apply(half, matrices{taps.From(row*numTaps, 0).Data, lineLen, numTaps * cols}, kernelsAtOnce, lineLen)
		for line := range patchSide {
			t.apply(dst.patchLine(line, row), matrices{half.data[line*lineLen:], cols, half.step}, kernelsAtOnce, cols)
		}
	}
}
