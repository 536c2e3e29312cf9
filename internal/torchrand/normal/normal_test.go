package normal

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/internal/torchrand"
)

// Fill produces the same values as Tensor.normal_, and leaves the generator in the same state. The expected values
// come from PyTorch 2.15 on x86-64:
//
//	torch.manual_seed(n)
//	zlib.crc32(torch.empty(n).normal_().numpy().tobytes()), torch.randint(1 << 16, ())
func TestFillMatchesPyTorch(t *testing.T) {
	for _, want := range []struct {
		n        int
		checksum uint32
		next     int
	}{
		{0, 0x00000000, 2732},
		{1, 0x92463a03, 32511},
		{2, 0x8d532de5, 44566},
		{15, 0x30cefe09, 28774},
		{16, 0xe57e6d6a, 53102},
		{17, 0xe450c1ad, 61677},
		{512, 0x510d23d3, 20742},
		{513, 0x32575cb4, 20385},
		{527, 0x68020876, 15020},
		{25000, 0x8fcc68f2, 5157},
	} {
		m := torchrand.New(uint64(want.n))
		values := make([]float32, want.n)
		if same := Fill(values, m); same == (want.n == 1 || want.n == 15) {
			t.Errorf("%d values: Fill returns %v", want.n, same)
		}
		data, err := binary.Append(nil, binary.LittleEndian, values)
		if err != nil {
			t.Fatal(err)
		}
		if checksum, next := crc32.ChecksumIEEE(data), m.IntN(1<<16); checksum != want.checksum || next != want.next {
			t.Errorf("%d values: the checksum is %#x and the next number %d, want %#x and %d", want.n, checksum, next, want.checksum, want.next)
		}
	}
}

func TestBoxMullerSIMDMatchesGeneric(t *testing.T) {
	words := make([]uint32, 1<<17+5)
	torchrand.New(1).Fill(words)
	// Use every pair of these edge cases as the random inputs for the radius and the angle.
	edges := []uint32{0, 1, 1 << 21, 1 << 22, 3 << 21, 1 << 23, 3 << 22, 0x4afb0c, 0x4afb0d, 0x4afb0e, 1<<24 - 1}
	for i := range len(edges) * len(edges) {
		words[i*block] = edges[i/len(edges)]
		words[i*block+block/2] = edges[i%len(edges)]
	}
	got, want := make([]float32, len(words)), make([]float32, len(words))
	boxMuller(got, words)
	boxMullerGeneric(want, words)
	for i := range want {
		if math.Float32bits(got[i]) != math.Float32bits(want[i]) {
			t.Fatalf("value %d is %v, want %v", i, got[i], want[i])
		}
	}
}

func BenchmarkFill(b *testing.B) {
	values := make([]float32, 25_000)
	m := torchrand.New(1)
	for b.Loop() {
		Fill(values, m)
	}
}

func BenchmarkBoxMullerPlain(b *testing.B) {
	values, words := make([]float32, 25_000), make([]uint32, 25_000)
	torchrand.New(1).Fill(words)
	for b.Loop() {
		boxMullerGeneric(values, words)
	}
}
