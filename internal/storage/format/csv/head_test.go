package csv

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

// TestHeadRowsMatchesSplitHeadRows checks that the sampled start of a CSV file yields the same rows as a direct call
// to splitHeadRows, when one sample is parsed with many random dialects.
func TestHeadRowsMatchesSplitHeadRows(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := make([]byte, random.IntN(24))
		for i := range text {
			text[i] = "aa,; \"\\\r\n"[random.IntN(9)]
		}
		head := newHead(text)
		for range 16 {
			d := dialect{",; "[random.IntN(3)], false, quoting(random.IntN(4)), random.IntN(2) == 0, random.IntN(2) == 0}
			if got, want := head.rows(d), splitHeadRows(text, d); !reflect.DeepEqual(got, want) {
				t.Fatalf("%q in %+v: got %v, want %v", text, d, got, want)
			}
		}
	}
}
