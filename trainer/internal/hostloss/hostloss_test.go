package hostloss

import (
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestLossFunctionReceivesBatchWithoutPadding(t *testing.T) {
	b, err := batch.From(batch.Step{Samples: []int{5, 6, 5}, Padded: 1},
		batch.Values("weight", []int32{1, 2, 1}), batch.Ragged("tags", [][]int32{{7, 8}, {9}, {7, 8}}))
	if err != nil {
		t.Fatal(err)
	}
	b.Sources = []int{0, 1, 0}
	b.SetNull("weight", 1, batch.Null{Row: true})
	dy := []float32{9, 9}
	var got string
	_, err = Call(b, b.Slab, dy, 0.5, func(b *batch.Batch) (float64, error) {
		got = fmt.Sprint(b.Samples, b.Sources, len(b.Nulls["weight"]), batch.View[int32](b.Column("weight")), batch.View[int32](b.Column("tags")))
		dy[0] += 4
		return 0, nil
	})
	if want := "[5 6] [0 1] 2 [1 2] [7 8 9]"; err != nil || got != want {
		t.Errorf("the loss function got %s, want %s; error: %v", got, want, err)
	}
	if dy[0] != 2 || dy[1] != 0 {
		t.Errorf("dy is %v, want [2 0]", dy)
	}
}
