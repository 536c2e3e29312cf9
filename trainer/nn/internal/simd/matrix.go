// Package simd provides the vectorized loops that package nn needs, apart from matrix multiplication, and that
// github.com/viterin/vek lacks.
//
// Each function uses AVX2 if the CPU supports it, and otherwise a plain loop with the same results. The functions
// check their arguments' bounds before they call assembly. Sources and destinations must not overlap.
package simd

// vectorLen is the number of float32 values in an AVX2 register.
const vectorLen = 8

// wholeVectors returns how many of n values the assembly processes. A plain loop processes the rest.
func wholeVectors(n int) int {
	if !useAVX2 {
		return 0
	}
	return n &^ (vectorLen - 1)
}

// Strided is a row-major matrix that may be part of a wider one. Row i starts at Data[i*Stride].
type Strided struct {
	Data   []float32
	Stride int
}

// From returns the submatrix whose top left element is at the given row and column of m.
func (m Strided) From(row, col int) Strided { return Strided{m.Data[row*m.Stride+col:], m.Stride} }

// Pointer returns the address of m's first element, for assembly that accesses rows×cols elements. It panics if m is
// smaller than that.
func (m Strided) Pointer(rows, cols int) *float32 {
	_ = m.Data[(rows-1)*m.Stride+cols-1]
	return &m.Data[0]
}

// Copy copies a rows×cols matrix from src to dst. The matrix must not be empty.
func Copy(dst, src Strided, rows, cols int) {
	if useAVX2 {
		copyAVX2(dst.Pointer(rows, cols), src.Pointer(rows, cols), dst.Stride, src.Stride, rows, cols)
		return
	}
	for row := range rows {
		copy(dst.Data[row*dst.Stride:][:cols], src.Data[row*src.Stride:][:cols])
	}
}

// Subsample copies columns 0, step, 2·step, … of src to the rows×cols matrix dst, which must not be empty.
func Subsample(dst, src Strided, rows, cols, step int) {
	if step == 1 {
		Copy(dst, src, rows, cols)
		return
	}
	done := 0
	if step == 2 {
		done = wholeVectors(2*cols) / 2 // each 8 source columns yield 4 values
	}
	if done > 0 {
		copyEvenColumnsAVX2(dst.Pointer(rows, done), src.Pointer(rows, 2*done-1), dst.Stride, src.Stride, rows, done)
	}
	for row := range rows {
		for col := done; col < cols; col++ {
			dst.Data[row*dst.Stride+col] = src.Data[row*src.Stride+col*step]
		}
	}
}

// Add adds the rows×cols matrix src to dst. The matrix must not be empty.
func Add(dst, src Strided, rows, cols int) {
	if useAVX2 {
		addAVX2(dst.Pointer(rows, cols), src.Pointer(rows, cols), dst.Stride, src.Stride, rows, cols)
		return
	}
	for row := range rows {
		sums := dst.Data[row*dst.Stride:][:cols]
		for col, v := range src.Data[row*src.Stride:][:cols] {
			sums[col] += v
		}
	}
}

// Transpose copies the rows×cols matrix src to dst as a cols×rows matrix.
func Transpose(dst, src Strided, rows, cols int) {
	doneRows, doneCols := wholeVectors(rows), wholeVectors(cols)
	if doneRows > 0 && doneCols > 0 {
		// The assembly takes 8 rows and 4 columns at a time. The last ones may overlap the previous ones.
		const colsAtOnce = 4
		doneCols = cols &^ (colsAtOnce - 1)
		to, from := dst.Pointer(cols, rows), src.Pointer(rows, cols)
		transposeAVX2(to, from, dst.Stride, src.Stride, doneRows, doneCols)
		if left := cols - colsAtOnce; doneCols < cols {
			transposeAVX2(&dst.Data[left*dst.Stride], &src.Data[left], dst.Stride, src.Stride, doneRows, colsAtOnce)
		}
		if top := rows - vectorLen; doneRows < rows {
			Transpose(dst.From(0, top), src.From(top, 0), vectorLen, cols)
		}
		return
	}
	if cols < rows { // make the inner loop the longer one
		for col := range cols {
			transposed := dst.Data[col*dst.Stride:][:rows]
			for row := range transposed {
				transposed[row] = src.Data[row*src.Stride+col]
			}
		}
		return
	}
	for row := range rows {
		for col, v := range src.Data[row*src.Stride:][:cols] {
			dst.Data[col*dst.Stride+row] = v
		}
	}
}
