package kernels

import (
	"math/bits"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// This file describes how the kernels divide their work among threads. No size depends on the GPU, because the sizes
// determine the order of sums.

// Launch is a kernel and the size of its grid.
type Launch struct {
	Kernel      string
	Grid, Block cuda.Dim
}

// IsEmpty reports whether l has no threads.
func (l Launch) IsEmpty() bool { return l.Grid.X == 0 || l.Grid.Y == 0 }

const (
	Threads = 256 // the usual size of a block; THREADS in types.cuh

	warpThreads    = 32
	finishChannels = 4     // FINISH_CHANNELS in normalize.cuh
	maxGridY       = 65535 // CUDA's limit
	// tileBlocks is about the number of tiled blocks that a large GPU runs at once. More would only add partial sums.
	tileBlocks = 512
	// minPixelsPerThread keeps a tiled thread's work larger than its setup.
	minPixelsPerThread = 4
)

// Typed returns the name of a kernel's variant for float32 or bfloat16 activations.
func Typed(kernel string, bfloat16 bool) string {
	if bfloat16 {
		return kernel + "_bf16"
	}
	return kernel
}

// Blocks returns the launch of n full, one-dimensional blocks.
func Blocks(kernel string, n int) Launch {
	return Launch{kernel, cuda.Dim{X: n, Y: 1}, cuda.Dim{X: Threads}}
}

// Flat returns the launch of n threads in one dimension.
func Flat(kernel string, n int) Launch { return Blocks(kernel, intmath.CeilDiv(n, Threads)) }

// Finish returns the launch of a kernel that adds up the partial sums of pitch channels.
func Finish(kernel string, pitch int) Launch { return Blocks(kernel, pitch/finishChannels) }

// BlockPerRow returns a launch with one block for each row of the given length.
func BlockPerRow(kernel string, rows, length int) Launch {
	l := Blocks(kernel, rows)
	l.Block.X = min(max(1<<bits.Len(uint(length/4)), warpThreads), Threads)
	return l
}

// Columns returns a launch in which a thread processes the same one of n words in several rows.
func Columns(kernel string, rows, n int) Launch {
	l := Flat(kernel, n)
	l.Grid.Y = min(rows, intmath.CeilDiv(2*tileBlocks, max(l.Grid.X, 1)))
	return l
}

// Tiles returns the launch of a tiled kernel; see vectors.cuh. Grid.Y is the number of its partial sums.
func Tiles(kernel string, pixels, groups int) Launch {
	l := TilePerRow(kernel, 0, groups)
	l.Grid.Y = min(intmath.CeilDiv(pixels, minPixelsPerThread*l.Block.Y), intmath.CeilDiv(tileBlocks, max(l.Grid.X, 1)))
	return l
}

// TilePerRow returns the launch of a tiled kernel whose blocks process whole rows.
func TilePerRow(kernel string, rows, groups int) Launch {
	across := intmath.CeilDiv(groups, warpThreads)
	width := max(1, intmath.CeilDiv(groups, max(across, 1)))
	return Launch{kernel, cuda.Dim{X: across, Y: min(rows, maxGridY)}, cuda.Dim{X: width, Y: Threads / width}}
}

// Window describes how a square window moves over images. As an argument, it stands for the parameters WINDOW of
// types.cuh.
type Window struct{ Height, Width, Size, Stride, Padding, OutHeight, OutWidth int }

// TapBytes returns the size in which max pooling stores the position of a maximum; see pool.cuh.
func (w Window) TapBytes() int {
	if w.Stride == 2 && (w.Size == 2 || w.Size == 3) {
		return 1
	}
	return 4
}

// NumberType returns the code of an integer, float32 or float64 type; see convert.cuh.
func NumberType(t batch.Type) int {
	const signed, float = 16, 32
	switch t {
	case batch.Int8, batch.Int16, batch.Int32, batch.Int64:
		return signed + t.Size()
	case batch.Float32, batch.Float64:
		return float + t.Size()
	}
	return t.Size()
}
