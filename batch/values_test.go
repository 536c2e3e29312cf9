package batch_test

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
)

func TestIntBoolAndStringColumns(t *testing.T) {
	b, err := batch.From(batch.Step{Samples: []int{0, 1}},
		batch.Values("pairs", []int{-1, 2, 3, 4}, 2),
		batch.Values("flags", []bool{true, false}),
		batch.Ragged("tokens", [][]int{{}, {5, -6}}),
		batch.Ragged("masks", [][]bool{{false, true}, {true}}),
		batch.Strings("texts", []string{"", "né"}),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[int64](b.Column("pairs").Row(0)); !slices.Equal(got, []int64{-1, 2}) {
		t.Errorf("the first pair is %v", got)
	}
	if got := batch.View[uint8](b.Column("flags")); !slices.Equal(got, []uint8{1, 0}) {
		t.Errorf("the flags are %v", got)
	}
	if got := batch.View[int64](b.Column("tokens").Row(1)); !slices.Equal(got, []int64{5, -6}) {
		t.Errorf("the second row has the tokens %v", got)
	}
	if got := batch.View[uint8](b.Column("masks").Row(0)); !slices.Equal(got, []uint8{0, 1}) {
		t.Errorf("the first mask is %v", got)
	}
	if texts := b.Column("texts"); len(texts.Row(0).Data) != 0 || string(texts.Row(1).Data) != "né" {
		t.Errorf("the texts are %q, with the offsets %v", texts.Data, texts.Offsets)
	}
}
