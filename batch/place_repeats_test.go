package batch

import (
	"slices"
	"testing"
)

// The step's padding is a copy of its real sample 7.
func TestPlaceDividesARepeatedSample(t *testing.T) {
	step := Step{Samples: []int{5, 7, 7}, Padded: 1}
	for _, c := range []struct {
		name         string
		samples      []int
		copiedPadded int
		want         int
	}{
		{"each row twice", []int{5, 5, 7, 7, 7, 7}, 1, 2},
		{"each row twice, and Padded unset", []int{5, 5, 7, 7, 7, 7}, 0, 2},
		{"one sample three times", []int{5, 7, 7, 7, 7, 7, 7}, 1, 3},
		{"only the real rows three times", []int{5, 5, 5, 7, 7, 7}, 0, 0},
		{"the padding dropped", []int{5, 7}, 0, 0},
		{"another row dropped, and Padded unset", []int{7, 7}, 0, 1},
	} {
		b := &Batch{Step: Step{Samples: c.samples, Padded: c.copiedPadded}}
		if ok := b.Place(step); !ok || b.Padded != c.want {
			t.Errorf("%s: Place = %v with %d padding rows, want true with %d", c.name, ok, b.Padded, c.want)
		}
	}
}

func TestPlaceAdjustsStaleGroups(t *testing.T) {
	step := Step{Samples: []int{1, 2, 3, 4, 5}, Groups: []int{0, 3, 5}}
	for _, c := range []struct{ samples, groups, want []int }{
		{[]int{2, 3, 4, 5}, step.Groups, []int{0, 2, 4}},
		{[]int{4, 4, 5}, step.Groups, []int{0, 3}},
		{[]int{3, 2, 1, 5, 4}, step.Groups, []int{0, 3, 5}},
		{[]int{}, step.Groups, []int{0}},
		{[]int{5, 4, 3, 2, 1}, step.Groups, nil},
		{[]int{6, 7}, step.Groups, nil},
		{[]int{6, 7, 8, 9, 10}, step.Groups, []int{0, 3, 5}},
		{[]int{5, 1}, []int{0, 1, 2}, []int{0, 1, 2}}, // the user's own groups
	} {
		b := &Batch{Step: Step{Samples: c.samples, Groups: c.groups}}
		if b.Place(step); !slices.Equal(b.Groups, c.want) {
			t.Errorf("the samples %v have the groups %v, want %v", c.samples, b.Groups, c.want)
		}
	}
}
