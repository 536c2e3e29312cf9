package gemm

import (
	"errors"

	lib "github.com/viterin/vek"
	"github.com/viterin/vek/vek32"
)

// vek returns an Engine implemented in Go assembly with AVX2 and FMA. It is faster than github.com/viterin/vek, and
// produces bitwise identical results.
func vek() (*Engine, error) {
	if !lib.Info().Acceleration {
		return nil, errors.New("the vek backend requires a processor with AVX2 and FMA and does not support macOS; " +
			"select the go backend with SHARDFEED_BLAS or nn.SetBLAS")
	}
	threads := 1
	return &Engine{"vek (AVX2)", func() Multiplier { return &vekGemm{taskRunner: newTaskRunner(threads)} }, func(n int) { threads = n }}, nil
}

// vekGemm is the AVX2 Multiplier. It computes the result in tiles that are small enough for their accumulators to fit
// in registers.
type vekGemm struct {
	*taskRunner
	a, scratch []float32
}

const (
	tileRows      = 4
	tileCols      = 16 // also the number of columns that each parallel task computes
	minRowsToPack = 16 // minimum number of rows in c for which packing b's columns pays off
)

func (g *vekGemm) NT(c, a, b []float32, m, n, k int) {
	a = pad(&g.a, a[:m*k], k, roundUp32(k), 1)
	g.scratch = Grow(g.scratch, (n+1)*roundUp32(k))
	g.run(args{c, a, b, m, n, k, g.scratch}, (n+tileCols-1)/tileCols, vekDots)
}

// vekDots computes the i-th group of tileCols columns of c = a·bᵀ, two columns at a time. The rows of a must be
// zero-padded to a multiple of 32 elements.
func vekDots(p *args, i int) {
	from, to, k := i*tileCols, min((i+1)*tileCols, p.n), roundUp32(p.k)
	scratch := p.scratch[from*k:]
	b := pad(&scratch, p.b[from*p.k:to*p.k], p.k, k, 2)
	row := 0
	for ; row+tileRows <= p.m; row += tileRows {
		for col := from; col < to; col += 2 {
			var sums [tileRows][2][8]float32
			dotTile(&sums, &p.a[row*k], &b[(col-from)*k], k)
			for i := range sums {
				c := p.c[(row+i)*p.n+col:]
				c[0] = horizontalSum(&sums[i][0])
				if col+1 < to {
					c[1] = horizontalSum(&sums[i][1])
				}
			}
		}
	}
	for ; row < p.m; row++ {
		for col := from; col < to; col++ {
			p.c[row*p.n+col] = vek32.Dot(p.a[row*k:(row+1)*k], b[(col-from)*k:(col-from+1)*k])
		}
	}
}

// horizontalSum adds up the eight partial sums in s. It uses the same order as vek32.Dot, so that rounding is
// identical.
func horizontalSum(s *[8]float32) float32 {
	return (s[0] + s[4] + (s[2] + s[6])) + (s[1] + s[5] + (s[3] + s[7]))
}

func (g *vekGemm) NN(c, a, b []float32, m, n, k int) {
	clear(c[:m*n])
	g.mulAdd(c, pad(&g.a, a[:m*k], k, k, tileRows), b, m, n, k)
}

func (g *vekGemm) TN(c, a, b []float32, m, n, k int) {
	g.a = Grow(g.a, (m+tileRows-1)*k)
	transpose(g.a, a, k, m)
	clear(g.a[m*k:])
	g.mulAdd(c, g.a, b, m, n, k)
}

// mulAdd computes c += a·b. The matrix a must be padded to a multiple of tileRows rows.
func (g *vekGemm) mulAdd(c, a, b []float32, m, n, k int) {
	numTasks := (n + tileCols - 1) / tileCols
	g.scratch = Grow(g.scratch, numTasks*tileCols*k)
	g.run(args{c, a, b, m, n, k, g.scratch}, numTasks, vekAdd)
}

// vekAdd computes the i-th group of tileCols columns of c += a·b.
func vekAdd(p *args, i int) {
	from := i * tileCols
	cols := min(tileCols, p.n-from)
	b, width := p.b[from:], p.n
	if p.m >= minRowsToPack || cols < tileCols {
		b, width = p.scratch[from*p.k:][:tileCols*p.k], tileCols
		for l := range p.k {
			row := b[l*tileCols:][:tileCols]
			clear(row[copy(row, p.b[l*p.n+from:][:cols]):])
		}
	}
	for row := 0; row < p.m; row += tileRows {
		rows, c, a := min(tileRows, p.m-row), p.c[row*p.n+from:], &p.a[row*p.k]
		if rows == tileRows && cols == tileCols {
			addTile(&c[0], a, &b[0], p.n, width, p.k)
			continue
		}
		var tile [tileRows * tileCols]float32 // a full tile would extend past the edge of c
		addTile(&tile[0], a, &b[0], tileCols, width, p.k)
		for i := range rows {
			for j := range cols {
				c[i*p.n+j] += tile[i*tileCols+j]
			}
		}
	}
}

// addTile computes c += a·b for one tileRows×tileCols tile of c. Each row of a has k elements.
// The row strides of c and b are widthC and widthB.
//
//go:noescape
func addTile(c, a, b *float32, widthC, widthB, k int)

// dotTile computes the dot products of 4 rows of a with 2 rows of b, and stores each as 8 partial sums.
// The row length k must be a multiple of 32.
//
//go:noescape
func dotTile(sums *[tileRows][2][8]float32, a, b *float32, k int)

// roundUp32 rounds n up to a multiple of 32.
func roundUp32(n int) int { return (n + 31) &^ 31 }

// pad zero-pads a matrix with n columns, so that it has width columns and a multiple of rowMultiple rows. It stores
// the result in *buf and returns it, or returns matrix itself if no padding is needed.
func pad(buf *[]float32, matrix []float32, n, width, rowMultiple int) []float32 {
	have := len(matrix) / n
	want := (have + rowMultiple - 1) / rowMultiple * rowMultiple
	if n == width && have == want {
		return matrix
	}
	*buf = Grow(*buf, want*width)
	rest := *buf
	for len(matrix) > 0 {
		clear(rest[copy(rest[:n], matrix):width])
		matrix, rest = matrix[n:], rest[width:]
	}
	clear(rest)
	return *buf
}

// transpose copies the rows×cols matrix src to dst as cols×rows. It works in
// tiles that fit in the cache.
func transpose(dst, src []float32, rows, cols int) {
	const tile = 16
	for i := 0; i < rows; i += tile {
		for j := 0; j < cols; j += tile {
			for col := j; col < min(j+tile, cols); col++ {
				for row := i; row < min(i+tile, rows); row++ {
					dst[col*rows+row] = src[row*cols+col]
				}
			}
		}
	}
}
