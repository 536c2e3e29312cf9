package gemm

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// addRoundingOnce returns product+sum, rounded directly to float32 as in a fused multiply-add. Rounding an inexact
// float64 sum to an odd mantissa first prevents double rounding.
func addRoundingOnce(product float64, sum float32) float32 {
	total := product + float64(sum)
	addedPart := total - product
	roundingError := (product - (total - addedPart)) + (float64(sum) - addedPart) // Knuth's TwoSum
	if math.Abs(roundingError) > 0 && math.Float64bits(total)%2 == 0 {
		total = math.Nextafter(total, roundingError*math.Inf(1))
	}
	return float32(total)
}

// scalarProduct computes p with exactly the rounding that every kernel must have.
func scalarProduct(p Product) []float32 {
	c, step := slices.Clone(p.C), depthStep(p.K)
	if p.Mode == Overwrite {
		clear(c)
	}
	for at := range c {
		i, j := at/p.N, at%p.N
		for from := 0; from < p.K; from += step {
			var sum float32
			for l := from; l < min(from+step, p.K); l++ {
				sum = addRoundingOnce(p.term(i, j, l), sum)
			}
			c[at] += sum
		}
	}
	return c
}

// All kernels compute the same values, for odd sizes, unaligned slices and non-finite operands. They write nothing
// outside C.
func TestKernelsMatchScalarProductExactly(t *testing.T) {
	if len(supportedKernels()) == 0 {
		t.Skip("there is no kernel for this CPU")
	}
	var multipliers []*blockedGemm // reused, so that their scratch memory contains earlier operands
	for _, k := range supportedKernels() {
		multipliers = append(multipliers, newBlockedGemm(k, 1))
	}
	r := rand.New(rand.NewPCG(3, 4))
	shapes := [][3]int{{1, 1, 1}, {24, 32, 16}, {9, 33, 2*maxDepth + 1}, {9, 2*maxBlockCols + 1, 9}, {2*stripRows + 1, 35, 17}}
	for range 40 {
		shapes = append(shapes, [3]int{1 + r.IntN(30), 1 + r.IntN(70), 1 + r.IntN(40)})
	}
	special := []float32{float32(math.NaN()), float32(math.Inf(1)), float32(math.Inf(-1)), 1e-40}
	for _, s := range shapes {
		for _, p := range randomProducts(r, s[0], s[1], s[2]) {
			if r.IntN(4) == 0 {
				p.A[r.IntN(len(p.A))] = special[r.IntN(len(special))]
				p.B[r.IntN(len(p.B))] = special[r.IntN(len(special))]
			}
			margin := randomFloats(r, 32+r.IntN(16))
			want := slices.Concat(margin, scalarProduct(p), margin)
			for _, g := range multipliers {
				got, padded := slices.Concat(margin, p.C, margin), p
				padded.C = got[len(margin):][:len(p.C)]
				g.Multiply(padded)
				if slices.Compare(got, want) != 0 { // Compare treats NaNs as equal
					t.Fatalf("%s %v: got %v, want %v", g.kernel.name, p, got, want)
				}
			}
		}
	}
}
