package winograd

import (
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/gemm"
)

// workspace is the scratch memory of one task. Its contents are unspecified when the task begins.
type workspace struct {
	inputs, weights, outputs []float32 // planes
	untransformed            []float32 // lines of an image, or weights, with the channels last
	halfTransformed          []float32 // values that are transformed along one axis
}

// workspaces is shared by all layers, which saves memory and keeps the workspaces in the CPU cache.
var workspaces = sync.Pool{New: func() any { return new(workspace) }}

// planes holds numPlanes row-major matrices.
type planes struct {
	data   []float32
	cols   int
	stride int // the distance between planes
}

// planeStride returns the distance between planes of the given size.
func planeStride(rows, cols int) int { return unaliased(rows * cols) }

// unaliased rounds n up to an odd number of cache lines, so that rows with this stride use different cache sets.
func unaliased(n int) int {
	const valuesPerCacheLine = 16
	return (intmath.CeilDiv(n, valuesPerCacheLine) | 1) * valuesPerCacheLine
}

// newPlanes returns planes of the given size in buf, which it grows if necessary.
func newPlanes(buf *[]float32, rows, cols int) planes {
	stride := planeStride(rows, cols)
	*buf = gemm.Grow(*buf, numPlanes*stride)
	return planes{*buf, cols, stride}
}

func (p planes) plane(i int) []float32 { return p.data[i*p.stride:][:p.stride] }

// patchLine returns the values in the given line of each 6×6 patch, beginning with the patch in the given row of the
// planes. Each patch is one matrix, with a row for each of the line's 6 values.
func (p planes) patchLine(line, row int) matrices {
	return matrices{p.data[line*patchSide*p.stride+row*p.cols:], p.stride, p.cols}
}

// inputPlanes returns the planes for one of numBlocks blocks of input channels. The planes have one column for each
// of the block's channels, padded to whole vectors.
func (w *workspace) inputPlanes(index, numBlocks, rows int, channels span) planes {
	stride := planeStride(rows, blockChannels)
	w.inputs = gemm.Grow(w.inputs, numBlocks*numPlanes*stride)
	return planes{w.inputs[index*numPlanes*stride:], intmath.RoundUp(channels.len(), vectorLen), stride}
}
