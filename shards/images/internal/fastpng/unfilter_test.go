package fastpng

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// Vector instructions give the same rows as plain Go.
func TestUnfilterSlowly(t *testing.T) {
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
				for _, mask := range []byte{255, 3} { // small values make ties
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

// predict agrees with the definition for all values: the nearest wins, and the first of equals.
func TestPredict(t *testing.T) {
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
			t.Fatalf("predict(%d, %d, %d) = %d, want %d", left, above, corner, got, want)
		}
	}
}
