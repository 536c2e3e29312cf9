package gemm

import (
	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/trainer/nn/internal/simd"
)

// This file multiplies matrices in blocks that fit in the CPU caches, in the manner of GotoBLAS. It copies ("packs")
// a block of b into panels, which are contiguous and as wide as a kernel's tile. The panels stay in the L2 cache,
// while a few rows of a at a time stay in the L1 cache and are multiplied by each panel.

const (
	// maxDepth is the largest number of products that a kernel sums before it adds them to c. It is the only block
	// size that affects rounding, so it must be the same for all kernels and thread counts.
	maxDepth = 256
	// maxBlockCols is the largest number of columns of b that are packed at a time.
	maxBlockCols = 256
	// stripRows is the number of rows of a that are transposed at a time. It is a multiple of every kernel's tile
	// height, and of the 16 values in a cache line.
	stripRows = 48
)

func newBlockedEngine(k kernel) *Engine {
	threads := 1
	return &Engine{"vek (" + k.name + ")", func() Multiplier { return newBlockedGemm(k, threads) }, func(n int) { threads = n }}
}

// blockedGemm is the Multiplier that uses an assembly kernel. It divides c into blocks, each of which is one task.
type blockedGemm struct {
	kernel     kernel
	runner     *taskRunner
	task       taskFunc    // the method value of computeBlock, created once to avoid allocations
	workspaces []workspace // indexed by thread

	blockRows, blockCols int // the size of a block of c in the current product
}

// workspace is the scratch memory of one thread.
type workspace struct {
	panels   []float32 // the packed block of b
	strip    []float32 // rows of a, if a is stored transposed
	lastRows []float32 // the last rows of a, padded with zeros to the height of a tile
	edgeTile []float32 // the result for a tile that extends past the edge of c
}

func newBlockedGemm(k kernel, threads int) *blockedGemm {
	g := &blockedGemm{kernel: k, runner: newTaskRunner(threads), workspaces: make([]workspace, threads)}
	g.task = g.computeBlock
	return g
}

func (g *blockedGemm) Multiply(p Product) {
	if p.Layout == NT && p.N == 1 {
		// Tiles are wider than they are tall, so it wastes less work to compute a single column as a row.
		p.A, p.B, p.M, p.N = p.B, p.A, 1, p.M
	}
	// Prefer to divide the columns among the threads, because blocks that share columns each have to pack them.
	threads := g.runner.threadsFor(&p)
	g.blockCols = partSize(p.N, numColumnBlocks(&p, threads), g.kernel.cols)
	blocksAcross := intmath.CeilDiv(p.N, g.blockCols)
	g.blockRows = partSize(p.M, intmath.CeilDiv(threads, blocksAcross), g.kernel.rows)
	g.runner.run(p, blocksAcross*intmath.CeilDiv(p.M, g.blockRows), g.task)
}

// numColumnBlocks returns the number of blocks into which to divide the columns of p's result. It is a multiple of
// threads.
func numColumnBlocks(p *Product, threads int) int {
	numBlocks := intmath.RoundUp(intmath.CeilDiv(p.N, maxBlockCols), threads)
	// With many small blocks, the threads finish together even if one starts late. But every block reads all of a,
	// which is cheap only if a stays in the L2 cache and needs no transposing.
	const smallBlocksPerThread, maxCachedValues = 8, 128 << 10
	isCheapToReread := p.Layout != TN && p.M*p.K <= maxCachedValues
	if threads > 1 && isCheapToReread {
		return max(numBlocks, smallBlocksPerThread*threads)
	}
	return numBlocks
}

// computeBlock computes the block of c with the given index, counting in row-major order.
func (g *blockedGemm) computeBlock(p *Product, index, thread int) {
	w := &g.workspaces[thread]
	blocksAcross := intmath.CeilDiv(p.N, g.blockCols)
	top, left := index/blocksAcross*g.blockRows, index%blocksAcross*g.blockCols
	bottom, cols := min(top+g.blockRows, p.M), min(g.blockCols, p.N-left)
	if isSingleRow(p) {
		multiplySingleRow(p, left, left+cols)
		return
	}
	c, mode := simd.Strided{Data: p.C, Stride: p.N}, p.Mode
	for from, step := 0, depthStep(p.K); from < p.K; from += step {
		depth := min(step, p.K-from)
		g.packPanels(w, p, from, left, depth, cols)
		for row := top; row < bottom; row += stripRows {
			rows := min(stripRows, bottom-row)
			g.multiplyStrip(w, c.From(row, left), w.rowMajorA(p, row, from, rows, depth), rows, cols, depth, mode)
		}
		mode = Accumulate
	}
}

// depthStep returns the size of the nearly equal parts into which a sum of k products is divided.
func depthStep(k int) int {
	const valuesPerCacheLine = 16
	return partSize(k, intmath.CeilDiv(k, maxDepth), valuesPerCacheLine)
}

// packPanels copies the depth×cols block of b that starts at (top, left) into w.panels. It pads the last panel with
// zeros, because stale values could be subnormal, which would slow down the kernel.
func (g *blockedGemm) packPanels(w *workspace, p *Product, top, left, depth, cols int) {
	width := g.kernel.cols
	w.panels = Grow(w.panels, depth*intmath.RoundUp(cols, width))
	panel := func(col int) simd.Strided { return simd.Strided{Data: w.panels[col*depth:], Stride: width} }
	clear(panel(cols - cols%width).Data)
	if p.Layout == NT {
		b := simd.Strided{Data: p.B, Stride: p.K}.From(left, top)
		for col := 0; col < cols; col += width {
			simd.Transpose(panel(col), b.From(col, 0), min(width, cols-col), depth)
		}
		return
	}
	// Read only a few rows side by side, so that the CPU's prefetcher can follow each of them.
	const rowsAtOnce = 16
	b := simd.Strided{Data: p.B, Stride: p.N}.From(top, left)
	for row := 0; row < depth; row += rowsAtOnce {
		for col := 0; col < cols; col += width {
			simd.Copy(panel(col).From(row, 0), b.From(row, col), min(rowsAtOnce, depth-row), min(width, cols-col))
		}
	}
}

// rowMajorA returns the rows×depth block of a that starts at (top, left). It copies the block only if a is stored
// transposed.
func (w *workspace) rowMajorA(p *Product, top, left, rows, depth int) simd.Strided {
	if p.Layout != TN {
		return simd.Strided{Data: p.A, Stride: p.K}.From(top, left)
	}
	w.strip = Grow(w.strip, rows*depth)
	strip := simd.Strided{Data: w.strip, Stride: depth}
	simd.Transpose(strip, simd.Strided{Data: p.A, Stride: p.M}.From(left, top), depth, rows)
	return strip
}

// multiplyStrip multiplies the rows×depth matrix a by w.panels, tile by tile. c receives the rows×cols result.
func (g *blockedGemm) multiplyStrip(w *workspace, c, a simd.Strided, rows, cols, depth int, mode Mode) {
	k := &g.kernel
	w.edgeTile = Grow(w.edgeTile, k.rows*k.cols)
	edgeTile := simd.Strided{Data: w.edgeTile, Stride: k.cols}
	for row := 0; row < rows; row += k.rows {
		height, aRows := min(k.rows, rows-row), a.From(row, 0)
		if height < k.rows {
			aRows = w.padRows(aRows, height, k.rows, depth)
		}
		for col := 0; col < cols; col += k.cols {
			width, tile, panel := min(k.cols, cols-col), c.From(row, col), w.panels[col*depth:]
			if height == k.rows && width == k.cols {
				k.multiply(tile, aRows, panel, depth, mode)
				continue
			}
			k.multiply(edgeTile, aRows, panel, depth, Overwrite)
			if mode == Accumulate {
				simd.Add(tile, edgeTile, height, width)
			} else {
				simd.Copy(tile, edgeTile, height, width)
			}
		}
	}
}

// padRows returns a copy of the rows×depth matrix a, extended with zeros to paddedRows rows.
func (w *workspace) padRows(a simd.Strided, rows, paddedRows, depth int) simd.Strided {
	w.lastRows = Grow(w.lastRows, paddedRows*depth)
	padded := simd.Strided{Data: w.lastRows, Stride: depth}
	simd.Copy(padded, a, rows, depth)
	clear(padded.Data[rows*depth:])
	return padded
}

// partSize returns the smallest multiple of unit that divides n into at most the given number of parts.
func partSize(n, parts, unit int) int { return intmath.RoundUp(intmath.CeilDiv(n, parts), unit) }
