package parquet

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/rle"
)

// TestIndexDecoder checks that dictionary indices encoded by package rle are decoded correctly, for every bit width
// and with random read sizes.
func TestIndexDecoder(t *testing.T) {
	var x indexDecoder
	for width := range 33 {
		var want []int32
		for range 20 { // 20 runs of repeated or random values
			value := int32(rand.Uint64() & (1<<width - 1))
			same := rand.IntN(2) == 0
			for range 1 + rand.IntN(3000) {
				want = append(want, value)
				if !same {
					value = int32(rand.Uint64() & (1<<width - 1))
				}
			}
		}
		data, err := (&rle.Encoding{BitWidth: width}).EncodeInt32(nil, want)
		if err != nil {
			t.Fatal(err)
		}
		if err := x.reset(append([]byte{byte(width)}, data...)); err != nil {
			t.Fatal(err)
		}
		var got []int32
		for len(got) < len(want) {
			next, err := x.next(min(1+rand.IntN(2000), len(want)-len(got)))
			if err != nil || len(next) == 0 {
				t.Fatalf("width %d: %d indices, then %v", width, len(got), err)
			}
			got = append(got, next...)
		}
		if !slices.Equal(got, want) {
			t.Errorf("width %d: the indices differ", width)
		}
	}
}
