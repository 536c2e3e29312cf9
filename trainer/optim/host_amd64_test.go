package optim

import (
	"math"
	"slices"
	"testing"
)

// The assembly and the plain loops make identical updates, also for unaligned ranges and for values that are subnormal
// or not finite.
func TestAssemblyMatchesPlainLoops(t *testing.T) {
	if !useAVX2 {
		t.Skip("this CPU does not support AVX2")
	}
	defer func() { useAVX2 = true }()
	for name, newOptimizer := range optimizerFactories {
		for _, scale := range []float64{1, 0.7, 1e-18, 1e-38} {
			valuesAndState := func(withAVX2 bool) []float32 {
				useAVX2 = withAVX2
				o, values := newOptimizer(), initialValues(largeParam+45)
				copy(values, []float32{float32(math.NaN()), float32(math.Inf(-1)), 1e-40, 0})
				runUpdates(t, o, values, 0, 8, scale, makeParams(33, 2, largeParam+10))
				state := hostState(o)
				return slices.Concat(values, state[momentumKey], state[expAvgKey], state[expAvgSqKey])
			}
			if !slices.EqualFunc(valuesAndState(true), valuesAndState(false), sameBitsOrBothNaN) {
				t.Errorf("%s with Scale %g: the result differs without AVX2", name, scale)
			}
		}
	}
}

func sameBitsOrBothNaN(a, b float32) bool {
	bothNaN := math.IsNaN(float64(a)) && math.IsNaN(float64(b))
	return bothNaN || math.Float32bits(a) == math.Float32bits(b)
}
