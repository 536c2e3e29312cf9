package gemm

import "github.com/shardfeed/shardfeed/trainer/nn/internal/simd"

// This file computes a·bᵀ for a single row a, as when a model serves one request. Packing b would take longer than the
// multiplication, so the assembly reads b in place, and transposes it in registers. It rounds exactly like the tile
// kernels, so a row has the same result alone as in a batch.

const (
	// sliceRows is the number of rows of b that the assembly transposes together.
	sliceRows = 8
	// slicesAtOnce is the number of slices that are multiplied side by side, to hide the latency of their additions.
	slicesAtOnce = 4
)

// A dotSlice is the product of a part of a, and the same columns in sliceRows rows of b.
type dotSlice struct {
	sums      [sliceRows]float32
	a, b      *float32
	depth     int // number of columns; at most maxDepth
	row, from int // position of the slice in b
}

// isSingleRow reports whether multiplySingleRow can compute p.
func isSingleRow(p *Product) bool { return p.Layout == NT && p.M == 1 && p.N >= sliceRows }

// multiplySingleRow computes the elements [left, right) of p's result. It visits b in the order of its memory. Taking
// the same columns from more rows would be slower, because those often compete for one set of the L1 cache.
func multiplySingleRow(p *Product, left, right int) {
	var pending [slicesAtOnce]dotSlice
	b, step, n := simd.Strided{Data: p.B, Stride: p.K}, depthStep(p.K), 0
	for row := left; row < right; row += sliceRows {
		for from := 0; from < p.K; from += step {
			if n == len(pending) {
				multiplySlices(p, pending[:], right)
				n = 0
			}
			s := &pending[n]
			s.row, s.from, s.depth = row, from, min(step, p.K-from)
			s.a, s.b = &p.A[from:][:s.depth][0], b.From(firstRowRead(p, row), from).Pointer(sliceRows, s.depth)
			s.sums = [sliceRows]float32{}
			n++
		}
	}
	multiplySlices(p, pending[:n], right)
}

// firstRowRead returns the first row of b that is read for the slices at the given row. The assembly always reads
// sliceRows rows, so the last slices may begin early.
func firstRowRead(p *Product, row int) int { return min(row, p.N-sliceRows) }

// multiplySlices computes the slices, and adds their sums in order to the elements of p.C before right.
func multiplySlices(p *Product, slices []dotSlice, right int) {
	// The CPU's prefetcher cannot follow the short rows of the slices, so the assembly prefetches as much of b as it
	// reads, starting beyond the rows that are in use.
	numDone := slices[0].row*p.K + slices[0].from*sliceRows
	ahead := numDone + sliceRows*max(p.K, slicesAtOnce*maxDepth)
	addDots(&slices[0], len(slices), p.K, min(p.K, maxDepth), &p.B[min(ahead, len(p.B)-1)])
	for i := range slices {
		s := &slices[i]
		c, sums := p.C[s.row:min(s.row+sliceRows, right)], s.sums[s.row-firstRowRead(p, s.row):]
		if s.from == 0 && p.Mode == Overwrite {
			copy(c, sums)
		} else {
			simd.AddVectors(c, c, sums)
		}
	}
}
