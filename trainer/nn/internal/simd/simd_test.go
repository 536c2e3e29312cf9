package simd

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// forEachImplementation runs test repeatedly with the plain loops and, if the CPU supports it, with the assembly.
func forEachImplementation(t *testing.T, test func(r *rand.Rand)) {
	hasAVX2 := useAVX2
	defer func() { useAVX2 = hasAVX2 }()
	for _, useAVX2 = range []bool{false, hasAVX2} {
		t.Log("AVX2:", useAVX2)
		r := rand.New(rand.NewPCG(1, 2))
		for range 300 {
			test(r)
		}
	}
}

// randomFloats returns an unaligned slice of n values, some of which are zero, subnormal or not finite.
func randomFloats(r *rand.Rand, n int) []float32 {
	special := []float64{math.NaN(), math.Inf(1), 0, 1e-40}
	offset := r.IntN(vectorLen)
	values := make([]float32, offset+n)[offset:]
	for i := range values {
		v := r.NormFloat64()
		if r.IntN(8) == 0 {
			v = math.Copysign(special[r.IntN(len(special))], v)
		}
		values[i] = float32(v)
	}
	return values
}

func randomMatrix(r *rand.Rand, rows, cols int) Strided {
	stride := cols + r.IntN(10)
	return Strided{randomFloats(r, (rows-1)*stride+cols), stride}
}

func checkEqual[T float32 | float64](t *testing.T, function string, got, want []T) {
	t.Helper()
	if slices.Compare(got, want) != 0 { // Compare treats NaNs as equal
		t.Fatalf("%s: got %v, want %v", function, got, want)
	}
}

func TestMatrixFunctions(t *testing.T) {
	forEachImplementation(t, func(r *rand.Rand) {
		rows, cols, step := 1+r.IntN(20), 1+r.IntN(40), 1+r.IntN(3)
		dst, src, transposed := randomMatrix(r, rows, cols), randomMatrix(r, rows, (cols-1)*step+1), randomMatrix(r, cols, rows)
		at := func(m Strided, row, col int) float32 { return m.Data[row*m.Stride+col] }
		check := func(function string, call func(), element func(row, col int) float32) {
			want := slices.Clone(dst.Data)
			for row := range rows {
				for col := range cols {
					want[row*dst.Stride+col] = element(row, col)
				}
			}
			call()
			checkEqual(t, function, dst.Data, want)
		}
		check("Add", func() { Add(dst, src, rows, cols) }, func(i, j int) float32 { return at(dst, i, j) + at(src, i, j) })
		check("Copy", func() { Copy(dst, src, rows, cols) }, func(i, j int) float32 { return at(src, i, j) })
		check("Transpose", func() { Transpose(dst, transposed, cols, rows) }, func(i, j int) float32 { return at(transposed, j, i) })
		check("Subsample", func() { Subsample(dst, src, rows, cols, step) }, func(i, j int) float32 { return at(src, i, j*step) })
	})
}

func TestPointerChecksBounds(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("Pointer accepted a matrix that is one value too short")
		}
	}()
	Strided{make([]float32, 7), 5}.Pointer(2, 3)
}

func TestElementwiseFunctions(t *testing.T) {
	forEachImplementation(t, func(r *rand.Rand) {
		n := r.IntN(50)
		x, dy, pixels := randomFloats(r, n), randomFloats(r, n), make([]uint8, n)
		got := randomFloats(r, n+vectorLen) // the values after the first n must not change
		want := slices.Clone(got)
		for i, v := range x {
			want[i] = max(v, 0)
		}
		ReLU(got[:n], x)
		checkEqual(t, "ReLU", got, want)

		y := slices.Clone(got)
		for i, v := range x {
			want[i] = dy[i]
			if v <= 0 {
				want[i] = 0
			}
		}
		ReLUGradient(got[:n], dy, y)
		checkEqual(t, "ReLUGradient", got, want)

		for i, v := range x {
			want[i] = v + dy[i]
		}
		AddVectors(got[:n], x, dy)
		checkEqual(t, "AddVectors", got, want)

		for i := range pixels {
			pixels[i] = uint8(r.Uint32())
			want[i] = float32(pixels[i]) / 255
		}
		ScalePixels(got[:n], pixels)
		checkEqual(t, "ScalePixels", got, want)
	})
}

func TestNormalizationFunctions(t *testing.T) {
	forEachImplementation(t, func(r *rand.Rand) {
		n := r.IntN(30)
		x, dy, got := randomFloats(r, n), randomFloats(r, n), randomFloats(r, n+vectorLen)
		mean, scale, shift, slope := r.Float32(), r.Float32(), r.Float32(), r.Float32()
		wantY, wantDx := slices.Clone(got), slices.Clone(got)
		var sums, dots partialSums
		for i, v := range x {
			wantY[i] = float32((v-mean)*scale) + shift
			wantDx[i] = (dy[i] - shift - float32((v-mean)*slope)) * scale
			sums[i%vectorLen] += float64(v)
			dots[i%vectorLen] += float64((float64(v) - 0.1) * (float64(dy[i]) - 0.7))
		}
		Normalize(got[:n], x, mean, scale, shift)
		checkEqual(t, "Normalize", got, wantY)
		NormalizeGradient(got[:n], dy, x, mean, scale, shift, slope)
		checkEqual(t, "NormalizeGradient", got, wantDx)
		checkEqual(t, "Sum and CenteredDot", []float64{Sum(x), CenteredDot(x, dy, 0.1, 0.7)}, []float64{sums.total(), dots.total()})
	})
}
