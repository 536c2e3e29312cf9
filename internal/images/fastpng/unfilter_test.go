package fastpng

import (
	"bytes"
	"math/rand/v2"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestUnfilterMatchesGeneric checks that the SIMD and pure Go implementations agree for every PNG filter.
func TestUnfilterMatchesGeneric(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	row := func(n int, mask byte) []byte {
		b := make([]byte, n+rowPadding)
		random.Read(b)
		for i := range b {
			b[i] &= mask
		}
		return b[:n]
	}
	for filter := range byte(paeth + 1) {
		for step := 1; step <= 4; step++ {
			for n := step; n < 70*step; n += step {
				for _, mask := range []byte{255, 3} { // small values cause ties in the Paeth predictor
					src, above := row(n, mask), row(n, mask)
					got, want := row(n, 255), row(n, 255)
					unfilter(got, src, above, filter, step)
					unfilterGeneric(want, src, above, filter, step)
					if !bytes.Equal(got, want) {
						t.Fatalf("filter %d with pixels of %d bytes gives %v, want %v", filter, step, got, want)
					}
				}
			}
		}
	}
}

// TestPaethPredict compares paethPredict with the PNG specification for all inputs. The predictor must select the
// neighbor closest to left+above-corner, and break ties in that order.
func TestPaethPredict(t *testing.T) {
	for i := range 1 << 24 {
		left, above, corner := i&255, i>>8&255, i>>16
		distance := func(v int) int { return max(left+above-corner-v, v-left-above+corner) }
		want := left
		if distance(above) < distance(want) {
			want = above
		}
		if distance(corner) < distance(want) {
			want = corner
		}
		if got := paethPredict(left, above, corner); got != want {
			t.Fatalf("paethPredict(%d, %d, %d) = %d, want %d", left, above, corner, got, want)
		}
	}
}
