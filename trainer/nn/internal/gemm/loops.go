package gemm

import "github.com/shardfeed/shardfeed/internal/base/intmath"

func newGoEngine() *Engine {
	threads := 1
	return &Engine{"go", func() Multiplier { return goGemm{newTaskRunner(threads)} }, func(n int) { threads = n }}
}

// goGemm is a portable Multiplier written in pure Go. For speed, its inner loops process four rows at a time.
type goGemm struct{ *taskRunner }

func (g goGemm) Multiply(p Product) {
	if p.Mode == Overwrite {
		clear(p.C[:p.M*p.N])
	}
	switch p.Layout {
	case NT:
		g.run(p, intmath.CeilDiv(p.N, 4), goNT)
	case NN:
		g.run(p, p.M, goNN)
	case TN:
		g.run(p, p.M, goTN)
	}
}

// goNT computes columns 4i through 4i+3 of c += a·bᵀ, so that the corresponding rows of b stay in the CPU cache while
// it iterates over a. Column indices past the end of c are clamped to the last column.
func goNT(p *Product, i, _ int) {
	n, k, j := p.N, p.K, 4*i
	j1, j2, j3 := min(j+1, n-1), min(j+2, n-1), min(j+3, n-1)
	b0, b1, b2, b3 := p.B[j*k:][:k], p.B[j1*k:][:k], p.B[j2*k:][:k], p.B[j3*k:][:k]
	for i := range p.M {
		var s0, s1, s2, s3 float32
		for l, v := range p.A[i*k:][:k] {
			s0 += v * b0[l]
			s1 += v * b1[l]
			s2 += v * b2[l]
			s3 += v * b3[l]
		}
		row := p.C[i*n:][:n]
		// A single assignment adds to a clamped column only once.
		row[j], row[j1], row[j2], row[j3] = row[j]+s0, row[j1]+s1, row[j2]+s2, row[j3]+s3
	}
}

// goNN computes row i of c += a·b.
func goNN(p *Product, i, _ int) {
	addRows(p.C[i*p.N:][:p.N], p.A[i*p.K:], 1, p.B, p.K)
}

// goTN computes row i of c += aᵀ·b.
func goTN(p *Product, i, _ int) {
	addRows(p.C[i*p.N:][:p.N], p.A[i:], p.M, p.B, p.K)
}

// addRows adds a linear combination of the first k rows of b to the vector c. Row l is weighted by factor[l*stride].
func addRows(c, factor []float32, stride int, b []float32, k int) {
	n, l := len(c), 0
	for ; l+4 <= k; l += 4 {
		f0, f1, f2, f3 := factor[l*stride], factor[(l+1)*stride], factor[(l+2)*stride], factor[(l+3)*stride]
		b0, b1, b2, b3 := b[l*n:][:n], b[(l+1)*n:][:n], b[(l+2)*n:][:n], b[(l+3)*n:][:n]
		for j, v := range c {
			c[j] = v + f0*b0[j] + f1*b1[j] + f2*b2[j] + f3*b3[j]
		}
	}
	for ; l < k; l++ {
		f, row := factor[l*stride], b[l*n:][:n]
		for j := range c {
			c[j] += f * row[j]
		}
	}
}
