package torchrand

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// golden contains the reference values from testdata/torch.json, which were generated with PyTorch 2.6.0.
var golden struct {
	MT []struct {
		Seed  uint64   `json:"seed_u64"`
		First []uint32 `json:"u32_first"`
		Sum   string   `json:"u32_sha256_1400_as_int64"`
		Wide  []string `json:"random64_first"`
	} `json:"mt19937"`
	Perm        []perm `json:"randperm"`
	Huge        []perm `json:"randperm_huge"`
	Consecutive []struct {
		Seed   uint64
		N      int
		Values [][]int64
	} `json:"randperm_consecutive"`
}

// perm is a golden result of torch.randperm for one length and seed.
type perm struct {
	N      int
	Seed   uint64
	Values []int64 // only if N is small
	Sum    string  `json:"sha256"`
	Next   string  `json:"next_random64"`
}

func TestMain(m *testing.M) {
	text, err := os.ReadFile("testdata/torch.json")
	if err == nil {
		err = json.Unmarshal(text, &golden)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// hashAsInt64 returns the hex SHA-256 digest of the numbers, encoded as little-endian int64 values.
func hashAsInt64[T uint32 | int32 | int64](numbers []T) string {
	h := sha256.New()
	var buf []byte
	for part := range slices.Chunk(numbers, 1<<16) {
		buf = buf[:0]
		for _, v := range part {
			buf = binary.LittleEndian.AppendUint64(buf, uint64(v))
		}
		h.Write(buf)
	}
	return hex.EncodeToString(h.Sum(nil))
}

func TestMT19937MatchesPyTorch(t *testing.T) {
	for _, g := range golden.MT {
		m := New(g.Seed)
		var words []uint32
		for range 1400 {
			words = append(words, m.Uint32())
		}
		if !slices.Equal(words[:len(g.First)], g.First) || hashAsInt64(words) != g.Sum {
			t.Errorf("seed %d: words %v…, want %v…, and the sum of 1,400", g.Seed, words[:4], g.First[:4])
		}
		m = New(g.Seed)
		for i, want := range g.Wide {
			if got := strconv.FormatUint(m.Uint64(), 10); got != want {
				t.Errorf("seed %d: Uint64 %d is %s, want %s", g.Seed, i, got, want)
			}
		}
	}
	if len(golden.MT) < 17 {
		t.Errorf("only %d golden seeds", len(golden.MT))
	}
}

func TestPermMatchesPyTorch(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes long with the race detector")
	}
	for _, g := range golden.Perm {
		checkPerm(t, g)
	}
	if len(golden.Perm) < 142 {
		t.Errorf("only %d golden permutations", len(golden.Perm))
	}
}

// Perm matches torch.randperm on both sides of the length threshold at which PyTorch switches algorithms.
func TestHugePermMatchesPyTorch(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a minute and 2 GB")
	}
	long.Nightly(t)
	for _, g := range golden.Huge {
		checkPerm(t, g)
	}
}

func checkPerm(t *testing.T, g perm) {
	t.Helper()
	m := New(g.Seed)
	p := permToSlice[int32](Perm(m, g.N), g.N)
	if hashAsInt64(p) != g.Sum {
		t.Errorf("Perm(%d) of seed %d is %v…, want %v", g.N, g.Seed, p[:min(8, len(p))], g.Values)
	}
	if next := strconv.FormatUint(m.Uint64(), 10); next != g.Next {
		t.Errorf("after Perm(%d) of seed %d the generator returns %s, want %s: Perm drew a wrong number of words", g.N, g.Seed, next, g.Next)
	}
}

// permToSlice returns the values at(0) through at(n-1) as a slice.
func permToSlice[T int32 | int64](at func(pos int) int, n int) []T {
	p := make([]T, n)
	for pos := range p {
		p[pos] = T(at(pos))
	}
	return p
}

func TestConsecutivePermsMatchPyTorch(t *testing.T) {
	for _, g := range golden.Consecutive {
		m := New(g.Seed)
		for i, want := range g.Values {
			if got := permToSlice[int64](Perm(m, g.N), g.N); !slices.Equal(got, want) {
				t.Errorf("permutation %d of one generator is %v, want %v", i, got, want)
			}
		}
	}
}

// The inside-out shuffle, which is normally used for n ≥ 214748364, matches PyTorch's algorithm on a short input. The
// expected values come from a C++ program that runs PyTorch's loop with std::mt19937.
func TestShuffleInsideOut(t *testing.T) {
	p := permToSlice[int64](shuffleInsideOut(New(42), make([]int32, 10)), 10)
	if want := []int64{6, 0, 5, 8, 7, 2, 3, 1, 9, 4}; !slices.Equal(p, want) {
		t.Errorf("got %v, want %v", p, want)
	}
}

// A lazily computed permutation is the same regardless of the order in which its elements are accessed, including by
// concurrent readers.
func TestPermIsIndependentOfAccessOrder(t *testing.T) {
	for _, n := range []int{1, 2, words, words + 1, words + 2, 5000} {
		want := permToSlice[int64](Perm(New(7), n), n)
		for _, positions := range [][]int64{{int64(n) - 1}, {int64(n) / 2}, {0}, want} {
			at := Perm(New(7), n)
			for _, pos := range positions {
				if got := at(int(pos)); got != int(want[pos]) {
					t.Fatalf("length %d, read in the order %v…: %d at %d, want %d", n, positions[:1], got, pos, want[pos])
				}
			}
		}
		at := Perm(New(7), n)
		var readers sync.WaitGroup
		for r := range 4 {
			readers.Go(func() {
				for pos := r; pos < n; pos += 4 {
					if got := at(pos); got != int(want[pos]) {
						t.Errorf("length %d, reader %d of 4: %d at %d, want %d", n, r, got, pos, want[pos])
						return
					}
				}
			})
		}
		readers.Wait()
	}
}

// Accessing a permutation out of range is a programming error, so it panics instead of returning the last element.
func TestPermPanicsOutOfRange(t *testing.T) {
	for _, pos := range []int{-1, 3} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("no panic at position %d of 3", pos)
				}
			}()
			Perm(New(0), 3)(pos)
		}()
	}
}

// referenceMT is a straightforward scalar implementation of MT19937, used to check the optimized generator.
type referenceMT struct {
	state [words]uint32
	next  int
}

func newReferenceMT(seed uint64) *referenceMT {
	w := &referenceMT{next: words}
	w.state[0] = uint32(seed)
	for j := uint32(1); j < words; j++ {
		w.state[j] = 1812433253*(w.state[j-1]^w.state[j-1]>>30) + j
	}
	return w
}

func (w *referenceMT) uint32() uint32 {
	if w.next == words {
		for k := range w.state {
			y := w.state[k]&0x80000000 | w.state[(k+1)%words]&0x7fffffff
			w.state[k] = w.state[(k+far)%words] ^ y>>1
			if y%2 == 1 {
				w.state[k] ^= 0x9908b0df
			}
		}
		w.next = 0
	}
	y := w.state[w.next]
	w.next++
	y ^= y >> 11
	y ^= y << 7 & 0x9d2c5680
	y ^= y << 15 & 0xefc60000
	return y ^ y>>18
}

func (w *referenceMT) uint64() uint64 {
	high := uint64(w.uint32())
	return high<<32 | uint64(w.uint32())
}

func identityPerm(n int) []int64 {
	p := make([]int64, n)
	for i := range p {
		p[i] = int64(i)
	}
	return p
}

// shuffleBySwapping shuffles p with the Fisher-Yates loop from PyTorch's randperm_cpu.
func (w *referenceMT) shuffleBySwapping(p []int64) {
	for i := 0; i < len(p)-1; i++ {
		z := int(w.uint32()) % (len(p) - i)
		p[i], p[i+z] = p[i+z], p[i]
	}
}

func (w *referenceMT) shuffleInsideOut(p []int64) {
	for i := range p {
		z := w.uint64() % uint64(i+1)
		p[i] = p[z]
		p[z] = int64(i)
	}
}

// The SIMD versions of renew and remainders match the generic ones. The dividends are adjacent to multiples of the
// divisor, where a quotient is most likely to be wrong.
func TestSIMDMatchesGeneric(t *testing.T) {
	m := New(3)
	m.expandSeed()
	for range 3 {
		state, block := m.state, m.block
		renew(&m.state, &m.block)
		if renewGeneric(&state, &block); m.state != state || m.block != block {
			t.Fatal("renew and renewGeneric differ")
		}
		copy(m.state[:words], m.state[words:])
	}
	for _, n := range []uint32{words + 1, 1000, 1 << 17, 1_000_003, 1 << 24, minLenFor64Bits - 1} {
		for trial := range uint32(3000) {
			draws := m.block[:words-trial%5]
			for k := range draws {
				d := n - uint32(k)
				most := math.MaxUint32 / d
				draws[k] = (most-trial/3%most)*d + trial%3 - 1
			}
			block := m.block
			remainders(draws, n)
			if remaindersGeneric(block[:len(draws)], n); m.block != block {
				t.Fatalf("n %d: remainders and remaindersGeneric differ for %d draws", n, len(draws))
			}
		}
	}
}

func FuzzPerm(f *testing.F) {
	for _, n := range []uint16{0, 1, 2, 311, 312, 313, 623, 624, 625, 626, 1248, 5000} {
		f.Add(uint64(n), n, uint16(n/2))
	}
	f.Add(uint64(math.MaxUint64), uint16(7), uint16(623))
	f.Fuzz(func(t *testing.T, seed uint64, n, before uint16) {
		m, w := New(seed), newReferenceMT(seed)
		for range before { // start anywhere in a block
			if got, want := m.Uint32(), w.uint32(); got != want {
				t.Fatalf("seed %d: %d, want %d", seed, got, want)
			}
		}
		got, want := permToSlice[int64](Perm(m, int(n)), int(n)), identityPerm(int(n))
		w.shuffleBySwapping(want)
		if !slices.Equal(got, want) {
			t.Fatalf("swap: seed %d, length %d, after %d words: %v, want %v", seed, n, before, got, want)
		}
		got, want = permToSlice[int64](shuffleInsideOut(m, make([]int32, n)), int(n)), make([]int64, n)
		w.shuffleInsideOut(want)
		if !slices.Equal(got, want) {
			t.Fatalf("inside out: seed %d, length %d, after %d words: %v, want %v", seed, n, before, got, want)
		}
		if got, want := m.Uint64(), w.uint64(); got != want {
			t.Fatalf("seed %d: the generator then returns %d, want %d", seed, got, want)
		}
	})
}

// BenchmarkPerm compares Perm with PyTorch's algorithm, which shuffles an int64 slice one element at a time.
func BenchmarkPerm(b *testing.B) {
	for _, n := range []int{10_000, 1_000_000, 10_000_000} {
		for _, way := range []struct {
			name string
			perm func()
		}{
			{"ours", func() { Perm(New(1), n)(n - 1) }},
			{"torch", func() {
				m, p := New(1), identityPerm(n)
				for i := range n - 1 {
					z := i + int(m.Uint32())%(n-i)
					p[i], p[z] = p[z], p[i]
				}
			}},
		} {
			b.Run(fmt.Sprintf("%d/%s", n, way.name), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					way.perm()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(n), "ns/position")
			})
		}
	}
}

// BenchmarkWords measures how fast the generator produces blocks of 32-bit random values.
func BenchmarkWords(b *testing.B) {
	m := New(1)
	b.SetBytes(4 * words)
	b.ReportAllocs()
	for b.Loop() {
		m.nextWords(words)
	}
}
