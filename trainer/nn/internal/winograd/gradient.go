package winograd

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// weightGradient computes the gradient with respect to the weight. Its matrix products sum over tiles.
type weightGradient struct {
	grad    []float32
	x, dy   images
	padding int
}

func (g *weightGradient) run(team *gemm.Team) {
	// Threads divide the channels but never the tiles, so that the order of each sum is fixed.
	const minInChannels = 32 // each thread transforms dy again, which is not worthwhile for fewer
	tiles, in, out := g.dy.tiles(), g.x.channels, g.dy.channels
	threads := team.ThreadsFor(tiles.work(in, out))
	outGroups := min(threads, intmath.CeilDiv(out, team.TileCols))
	inGroups := min(threads/outGroups, intmath.CeilDiv(in, minInChannels))
	team.Run(threads, inGroups*outGroups, func(i, _ int, m gemm.Multiplier) {
		ins, outs := part(in, minInChannels, inGroups, i/outGroups), part(out, team.TileCols, outGroups, i%outGroups)
		for j := range tiles.numChunks() {
			g.add(team, m, tiles.chunk(tiles.numChunks(), j), ins, outs)
		}
	})
}

// add adds a chunk's contribution to the gradient of the weights that connect the channels ins and outs.
func (g *weightGradient) add(team *gemm.Team, m gemm.Multiplier, tiles chunk, ins, outs span) {
	w := workspaces.Get().(*workspace)
	defer workspaces.Put(w)
	numBlocks := intmath.CeilDiv(ins.len(), blockChannels)
	rows := tiles.numTiles() + 1 // the matrix kernel may read a few values past the last tile
	ins.blocks(blockChannels, func(block int, in span) {
		w.imagesToPlanes(inputTransform, w.inputPlanes(block, numBlocks, rows, in), g.x, tiles, in, g.padding)
	})
	outputs := newPlanes(&w.outputs, rows, team.TileCols)
	weights := newPlanes(&w.weights, intmath.RoundUp(blockChannels, team.TileRows), team.TileCols)
	outs.blocks(team.TileCols, func(_ int, out span) {
		w.imagesToPlanes(outputGradientTransform, outputs, g.dy, tiles, out, 0)
		ins.blocks(blockChannels, func(block int, in span) {
			inputs := w.inputPlanes(block, numBlocks, rows, in)
			for i := range numPlanes {
				m.Multiply(gemm.Product{
					Layout: gemm.TN, C: weights.plane(i), A: inputs.plane(i), B: outputs.plane(i),
					M: inputs.cols, N: outputs.cols, K: tiles.numTiles(),
				})
			}
			g.addPlanes(w, weights, inputs.cols, in, out)
		})
	})
}

// addPlanes is the backward pass of weightsToPlanes: it transforms src, and adds the result to g.grad.
func (g *weightGradient) addPlanes(w *workspace, src planes, rows int, in, out span) {
	cols, lineLen := src.cols, kernelSide*src.cols
	w.untransformed = gemm.Grow(w.untransformed, rows*numTaps*cols)
	w.halfTransformed = gemm.Grow(w.halfTransformed, kernelsAtOnce*patchSide*lineLen)
	taps, half := simd.Strided{Data: w.untransformed, Stride: cols}, matrices{w.halfTransformed, lineLen, patchSide * lineLen}
	t := weightGradientTransform
	for row := 0; row < rows; row += kernelsAtOnce {
		for line := range patchSide {
			t.apply(matrices{half.data[line*lineLen:], cols, half.step}, src.patchLine(line, row), kernelsAtOnce, cols)
		}
		t.apply(matrices{taps.From(row*numTaps, 0).Data, lineLen, numTaps * cols}, half, kernelsAtOnce, lineLen)
	}
	grad, width := simd.Strided{Data: g.grad, Stride: g.x.channels * numTaps}, in.len()*numTaps
	w.halfTransformed = gemm.Grow(w.halfTransformed, vectorLen*width)
	kernels := simd.Strided{Data: w.halfTransformed, Stride: width}
	out.blocks(vectorLen, func(_ int, few span) {
		simd.Transpose(kernels, taps.From(0, few.from-out.from), width, few.len())
		simd.Add(grad.From(few.from, in.from*numTaps), kernels, few.len(), width)
	})
}
