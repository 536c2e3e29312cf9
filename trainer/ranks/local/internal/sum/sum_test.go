package sum

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/viterin/vek/vek32"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// FuzzPart checks that the ranges that Partition assigns to the ranks cover each element exactly once, start on cache
// line boundaries and have nearly equal sizes.
func FuzzPart(f *testing.F) {
	f.Add(uint32(0), uint16(1))
	f.Add(uint32(1), uint16(2))
	f.Add(uint32(100), uint16(3))
	f.Add(uint32(1<<20+1), uint16(7))
	f.Fuzz(func(t *testing.T, n uint32, size uint16) {
		if size == 0 || size > 1024 {
			return
		}
		end, least, most := 0, math.MaxInt, 0
		for rank := range int(size) {
			lo, hi := Partition(int(n), rank, int(size))
			if lo != end || hi < lo {
				t.Fatalf("Partition(%d, %d, %d) = %d, %d, but the part before ends at %d", n, rank, size, lo, hi, end)
			}
			if lo%valuesPerCacheLine != 0 && lo != int(n) {
				t.Fatalf("Partition(%d, %d, %d) begins at %d, inside a cache line", n, rank, size, lo)
			}
			end, least, most = hi, min(least, hi-lo), max(most, hi-lo)
		}
		if end != int(n) || most-least >= 2*valuesPerCacheLine {
			t.Fatalf("%d parts of %d values end at %d and have %d to %d values", size, n, end, least, most)
		}
	})
}

// FuzzAdd checks that SIMD addition is bit-identical to the scalar loop for any values and length.
func FuzzAdd(f *testing.F) {
	f.Add([]byte("0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"))
	f.Add([]byte{0, 0, 0, 128, 0, 0, 0, 128, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 128, 127, 0, 0, 128, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		n := len(b) / 8
		x, y := make([]float32, n), make([]float32, n)
		for i := range n {
			x[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[8*i:]))
			y[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[8*i+4:]))
		}
		fast, slow := append([]float32(nil), x...), append([]float32(nil), x...)
		vek32.Add_Inplace(fast, y)
		addLoop(slow, y)
		for i := range fast {
			if !sameBits(fast[i], slow[i]) {
				t.Fatalf("value %d of %d: %v + %v = %v, want %v", i, n, x[i], y[i], fast[i], slow[i])
			}
		}
	})
}

// sameBits reports whether a and b are bit-identical or both NaN. NaN payloads are ignored because their propagation
// depends on the CPU.
func sameBits(a, b float32) bool {
	return math.Float32bits(a) == math.Float32bits(b) || a != a && b != b
}

func TestAllReduceHandlesInfNaNAndNegativeZero(t *testing.T) {
	inf, nan, negative := float32(math.Inf(1)), float32(math.NaN()), float32(math.Copysign(0, -1))
	vectors := [][]float32{{inf, inf, 1, negative, negative}, {1, -inf, nan, negative, 0}}
	AllReduce(vectors)
	for rank, got := range vectors {
		for i, want := range []float32{inf, nan, nan, negative, 0} {
			if !sameBits(got[i], want) {
				t.Errorf("rank %d, value %d: got %v, want %v", rank, i, got[i], want)
			}
		}
	}
}

// The results of AllReduce and Reduce are bit-identical to a sequential sum in rank order.
func TestAllReduceMatchesSequentialSum(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, 7, 8, 9, blockLen - 1, blockLen, blockLen + 1, 3*blockLen + 5} {
		for ranks := 1; ranks <= 5; ranks++ {
			vectors, want := make([][]float32, ranks), make([]float32, n)
			for rank := range vectors {
				vectors[rank] = make([]float32, n)
				for i := range n {
					x := float32(math.Ldexp(r.NormFloat64(), r.IntN(40)-20))
					vectors[rank][i] = x
					want[i] += x
				}
			}
			last := append([][]float32{slices.Clone(vectors[0])}, vectors[1:]...)
			last[ranks-1] = slices.Clone(last[ranks-1])
			Reduce(last, ranks-1)
			AllReduce(vectors)
			for rank, got := range append(vectors, last[ranks-1]) {
				for i := range n {
					if !sameBits(got[i], want[i]) {
						t.Fatalf("%d ranks: value %d of %d on rank %d is %v, want %v", ranks, i, n, rank, got[i], want[i])
					}
				}
			}
		}
	}
}
