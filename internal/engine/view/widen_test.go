package view

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

// TestCopyAsMatchesBatchAppend checks that copyAs converts every integer type to int64 in the same way as
// batch.Append.
func TestCopyAsMatchesBatchAppend(t *testing.T) {
	values := batch.Values("", make([]int64, 40)).Data
	rand.NewChaCha8([32]byte{}).Read(values)
	for of := batch.Int8; of < batch.Float16; of++ {
		for n := range 40 {
			from, got := batch.Column{Field: batch.Field{Type: of}, Data: values[:n*of.Size()]}, make([]int64, n+1)
			copyAs(batch.Values("", got).Data[:8*n], batch.Int64, from.Data, of)
			if want := append(batch.Append[int64](nil, from), 0); !slices.Equal(got, want) {
				t.Errorf("%v: %v, want %v", of, got, want)
			}
		}
	}
}
