package cpucache

import (
	"bytes"
	"math/rand/v2"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// TestCopyUncached checks that CopyUncached matches the built-in copy for a range of lengths and alignments, and does
// not write outside the destination.
func TestCopyUncached(t *testing.T) {
	src := make([]byte, 1000)
	for i := range src {
		src[i] = byte(rand.Uint32())
	}
	for to := range 65 {
		for _, n := range []int{0, 1, 15, 63, 64, 65, 127, 128, 200, 640, 777} {
			got, want := make([]byte, 1000), make([]byte, 1000)
			from := 3 * to
			CopyUncached(got[to:to+n], src[from:from+n])
			copy(want[to:], src[from:from+n])
			if !bytes.Equal(got, want) {
				t.Fatalf("copying %d bytes from offset %d to offset %d gave a wrong result", n, from, to)
			}
		}
	}
}
