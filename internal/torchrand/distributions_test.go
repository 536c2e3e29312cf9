package torchrand

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"
)

func TestFMARoundsOnce(t *testing.T) {
	// In the first case, the float64 sum is exactly halfway between two float32 values.
	cases := [][3]float32{{1 + 0x1p-12, 1 + 0x1p-12, 0x1p-80}, {1 + 0x1p-12, 1 + 0x1p-12, -0x1p-80}}
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		cases = append(cases, [3]float32{r.Float32(), r.Float32() - 0.5, float32(math.Ldexp(r.NormFloat64(), r.IntN(80)-40))})
	}
	for _, c := range cases {
		product, addend := big.NewFloat(float64(c[0])*float64(c[1])), big.NewFloat(float64(c[2]))
		want, _ := new(big.Float).SetPrec(500).Add(product, addend).Float32()
		if got := fma(c[0], c[1], c[2]); got != want {
			t.Errorf("fma%v is %x, want %x", c, got, want)
		}
	}
}

func TestUniformExcludesUpperBound(t *testing.T) {
	if got := Between(1, 2, Fraction(math.MaxUint32)); got != 1 {
		t.Errorf("a value that rounds to the upper limit becomes %v, want the lower one", got)
	}
}

func TestDrawnCountsGeneratedValues(t *testing.T) {
	m := New(1)
	for _, n := range []int{0, 1, words - 1, words, words + 1, 3 * words} {
		m.Seed(2)
		m.Fill(make([]uint32, n))
		if m.Drawn() != n {
			t.Errorf("Drawn is %d after %d words", m.Drawn(), n)
		}
	}
}
