package pixels

import (
	"math"
	"math/rand/v2"
	"testing"
	"unsafe"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/kerneltest"
)

// newLookUpCall returns a function that maps n random pixels through the lookup table, and returns the planar output.
func newLookUpCall(m *kerneltest.Memory, r *rand.Rand, n int, table []byte) kerneltest.Call {
	channels := len(table) / (4 * 256)
	pix := kerneltest.HighContrastPixels(r, n+1)[:4*n+channels-1] // includes padding for reading the last channel
	return func() []byte {
		dst := kerneltest.Place(m, make([]int32, channels*n))
		image := Image{Pix: kerneltest.Place(m, pix)[:4*n], Width: n, Height: 1}
		lookUp(dst, &image, viewAs[int32](table, batch.Int32), channels, true)
		return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(dst))), 4*len(dst))
	}
}

func TestLookUpKernel(t *testing.T) {
	m := kerneltest.NewMemory(t)
	r := rand.New(rand.NewPCG(1, 2))
	for _, multiply := range []bool{false, true} {
		for _, table := range [][]byte{floatTable(1, multiply, nil), floatTable(3, multiply, imageNet)} {
			for n := minFormulaPixels - 2; n < minFormulaPixels+70; n++ {
				m.Compare(newLookUpCall(m, r, n, table), "%d pixels, multiply %v", n, multiply)
			}
			m.RequireKernel(newLookUpCall(m, r, minFormulaPixels, table), "lookUp")
		}
	}
}

func TestFindFormulaRecognizesNormalizationTables(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 2000 {
		norm := Norm{Mean: [3]float32{r.Float32()}, Std: [3]float32{0.01 + r.Float32()}}
		multiply := i%2 == 0
		table := viewAs[int32](floatTable(1, multiply, []Norm{norm}), batch.Int32)
		if _, ok := findFormula((*[256]int32)(table)); !ok {
			t.Fatalf("no formula for %v, multiply %v", norm, multiply)
		}
	}
}

func TestFindFormulaRejectsNonNormalizationTables(t *testing.T) {
	refuse := func(what string, table [256]int32) {
		t.Helper()
		if f, ok := findFormula(&table); ok {
			t.Fatalf("a table with %s has the formula %v", what, f)
		}
	}
	normalized := [256]int32(viewAs[int32](floatTable(1, false, imageNet), batch.Int32))
	var integers, infinities [256]int32
	for b := range 256 {
		changed := normalized
		changed[b] ^= 1
		refuse("one changed bit", changed)
		integers[b] = int32(b)
		infinities[b] = int32(math.Float32bits(float32(math.Inf(1))))
	}
	refuse("integers", integers)
	refuse("infinities", infinities)
	refuse("zeros", [256]int32{})
}
