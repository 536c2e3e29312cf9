//go:build race

package batch

import (
	"slices"
	"testing"
)

func TestReleasedSlabIsOverwritten(t *testing.T) {
	b, err := From(Step{Samples: []int{0, 1, 2}}, Values("id", []uint8{1, 2, 3}))
	if err != nil {
		t.Fatal(err)
	}
	view := View[uint8](b.Column("id"))
	b.Retain()
	b.Release()
	if !slices.Equal(view, []uint8{1, 2, 3}) {
		t.Errorf("a retained batch has the values %v, want [1 2 3]", view)
	}
	b.Release()
	if !slices.Equal(view, []uint8{0xdb, 0xdb, 0xdb}) {
		t.Errorf("a released batch has the values %v, want them overwritten", view)
	}
}
