package winograd

// A transform multiplies a vector of 3, 4 or 6 values by one of the constant matrices of F(4, 3). The names of the
// matrices are those of Lavin and Gray, "Fast Algorithms for Convolutional Neural Networks".
//
// The assembly and the plain loops perform the same operations in the same order, so they produce the same bits. The
// conversions to float32 keep the compiler from fusing a multiplication with an addition.
type transform int

const (
	inputTransform          transform = iota // Bᵀ
	weightTransform                          // G
	flippedWeightTransform                   // G, applied to the weights in reverse order
	outputTransform                          // Aᵀ
	outputGradientTransform                  // A
	weightGradientTransform                  // Gᵀ
)

// G and A evaluate a polynomial at the points 0, ±p, ±q and infinity. Bᵀ includes the scales of the Lagrange
// interpolation. The usual points, 1 and 2, need fewer operations, but have several times the rounding error.
const (
	p, q      = 5. / 8, 3. / 2
	scaleZero = 1 / (p * p * q * q)
	scaleP    = 1 / (2 * p * p * (p*p - q*q))
	scaleQ    = 1 / (2 * q * q * (q*q - p*p))
)

var transformSizes = [...]struct{ inputs, outputs int }{
	inputTransform:          {patchSide, patchSide},
	weightTransform:         {kernelSide, patchSide},
	flippedWeightTransform:  {kernelSide, patchSide},
	outputTransform:         {patchSide, tileSide},
	outputGradientTransform: {tileSide, patchSide},
	weightGradientTransform: {patchSide, kernelSide},
}

// vectorLen is the number of float32 values in an AVX2 register.
const vectorLen = 8

// matrices is a sequence of row-major matrices. Row i of matrix j starts at data[j*step+i*stride].
type matrices struct {
	data         []float32
	stride, step int
}

// pointer returns the address of the first value, for assembly that accesses count matrices of the given size. It
// panics if m is smaller than that.
func (m matrices) pointer(count, rows, cols int) *float32 {
	_ = m.data[(count-1)*m.step+(rows-1)*m.stride+cols-1]
	return &m.data[0]
}

// apply transforms each column of count matrices. cols must be a multiple of vectorLen, and both sizes positive.
func (t transform) apply(dst, src matrices, count, cols int) {
	if useAssembly {
		size := transformSizes[t]
		transformVectors(t, dst.pointer(count, size.outputs, cols), src.pointer(count, size.inputs, cols),
			dst.stride, src.stride, dst.step, src.step, count, cols)
		return
	}
	for i := range count {
		out, in := matrix{dst.data[i*dst.step:], dst.stride, cols}, matrix{src.data[i*src.step:], src.stride, cols}
		switch t {
		case inputTransform:
			transformInput(out, in)
		case weightTransform:
			transformWeight(out, in.row(0), in.row(1), in.row(2))
		case flippedWeightTransform:
			transformWeight(out, in.row(2), in.row(1), in.row(0))
		case outputTransform:
			transformOutput(out, in)
		case outputGradientTransform:
			transformOutputGradient(out, in)
		case weightGradientTransform:
			transformWeightGradient(out, in)
		}
	}
}

type matrix struct {
	data         []float32
	stride, cols int
}

func (m matrix) row(i int) []float32 { return m.data[i*m.stride:][:m.cols] }

func (m matrix) sixRows() (r0, r1, r2, r3, r4, r5 []float32) {
	return m.row(0), m.row(1), m.row(2), m.row(3), m.row(4), m.row(5)
}

func transformInput(dst, src matrix) {
	x0, x1, x2, x3, x4, x5 := src.sixRows()
	y0, y1, y2, y3, y4, y5 := dst.sixRows()
	for i := range x0 {
		even, odd := x4[i]-float32(q*q*x2[i]), x3[i]-float32(q*q*x1[i])
		y1[i], y2[i] = sumAndDifference(float32(scaleP*even), float32(p*scaleP*odd))
		even, odd = x4[i]-float32(p*p*x2[i]), x3[i]-float32(p*p*x1[i])
		y3[i], y4[i] = sumAndDifference(float32(scaleQ*even), float32(q*scaleQ*odd))
		y0[i] = scaleZero * (even - float32(q*q*(x2[i]-float32(p*p*x0[i]))))
		y5[i] = x5[i] - float32(p*p*x3[i]) - float32(q*q*odd)
	}
}

func transformWeight(dst matrix, x0, x1, x2 []float32) {
	y0, y1, y2, y3, y4, y5 := dst.sixRows()
	for i := range x0 {
		y0[i], y5[i] = x0[i], x2[i]
		y1[i], y2[i] = sumAndDifference(x0[i]+float32(p*p*x2[i]), float32(p*x1[i]))
		y3[i], y4[i] = sumAndDifference(x0[i]+float32(q*q*x2[i]), float32(q*x1[i]))
	}
}

func transformOutputGradient(dst, src matrix) {
	x0, x1, x2, x3 := src.row(0), src.row(1), src.row(2), src.row(3)
	y0, y1, y2, y3, y4, y5 := dst.sixRows()
	for i := range x0 {
		y0[i], y5[i] = x0[i], x3[i]
		y1[i], y2[i] = sumAndDifference(x0[i]+float32(p*p*x2[i]), float32(p*(x1[i]+float32(p*p*x3[i]))))
		y3[i], y4[i] = sumAndDifference(x0[i]+float32(q*q*x2[i]), float32(q*(x1[i]+float32(q*q*x3[i]))))
	}
}

func transformOutput(dst, src matrix) {
	x0, x1, x2, x3, x4, x5 := src.sixRows()
	y0, y1, y2, y3 := dst.row(0), dst.row(1), dst.row(2), dst.row(3)
	for i := range x0 {
		evenP, oddP := x1[i]+x2[i], float32(p*(x1[i]-x2[i]))
		evenQ, oddQ := x3[i]+x4[i], float32(q*(x3[i]-x4[i]))
		y0[i], y1[i] = x0[i]+evenP+evenQ, oddP+oddQ
		y2[i] = float32(p*p*evenP) + float32(q*q*evenQ)
		y3[i] = float32(p*p*oddP) + float32(q*q*oddQ) + x5[i]
	}
}

func transformWeightGradient(dst, src matrix) {
	x0, x1, x2, x3, x4, x5 := src.sixRows()
	y0, y1, y2 := dst.row(0), dst.row(1), dst.row(2)
	for i := range x0 {
		evenP, oddP := x1[i]+x2[i], float32(p*(x1[i]-x2[i]))
		evenQ, oddQ := x3[i]+x4[i], float32(q*(x3[i]-x4[i]))
		y0[i], y1[i] = x0[i]+evenP+evenQ, oddP+oddQ
		y2[i] = float32(p*p*evenP) + float32(q*q*evenQ) + x5[i]
	}
}

func sumAndDifference(a, b float32) (float32, float32) { return a + b, a - b }
