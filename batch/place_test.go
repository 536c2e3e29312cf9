package batch

import "testing"

func TestPlaceRecomputesPaddingCount(t *testing.T) {
	for _, c := range []struct {
		step, samples []int // the last sample in step is padding
		padded        int
		ok            bool
	}{
		{[]int{5, 7, 0}, []int{7, 5, 0}, 1, true},
		{[]int{5, 7, 0}, []int{7, 5}, 0, true},
		{[]int{5, 7, 0}, []int{5, 5, 0, 0}, 2, true},
		{[]int{5, 7, 0}, nil, 0, true},
		{[]int{5, 7, 0}, []int{0, 7, 5}, 0, false},
		{[]int{5, 7, 0}, []int{5, 7, 0, 5, 7, 0}, 0, false},
		{[]int{5, 7, 0}, []int{10, 11, 12}, 1, true},
		{[]int{0, 7, 0}, []int{7, 0, 0}, 1, true},
	} {
		b := &Batch{Step: Step{Samples: c.samples, Padded: 1}}
		ok := b.Place(Step{Samples: c.step, Padded: 1})
		if b.Padded != c.padded || ok != c.ok {
			t.Errorf("samples %v in step %v: Padded = %d, ok = %v; want %d, %v", c.samples, c.step, b.Padded, ok, c.padded, c.ok)
		}
	}
}

func TestPlaceKeepsExplicitSampleIndices(t *testing.T) {
	b, err := FromStructs(Step{}, make([]struct{ X int }, 2))
	if err != nil {
		t.Fatal(err)
	}
	b.Samples = []int{8, 7}
	if b.Place(Step{Samples: []int{7, 8}}); b.Samples[0] != 8 {
		t.Errorf("Samples after Place = %v, want [8 7]", b.Samples)
	}
}
