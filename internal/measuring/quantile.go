// Package measuring has the statistics and memory readings that packages bench and suite share.
package measuring

import "slices"

// Median returns the median of v, or 0 if v is empty.
func Median(v []float64) float64 { return Quantile(v, 0.5) }

// Quantile returns the q-quantile of v, using linear interpolation, or 0 if v is empty.
func Quantile(v []float64, q float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Sorted(slices.Values(v))
	at := q * float64(len(v)-1)
	below := int(at)
	above := min(below+1, len(v)-1)
	return v[below] + (v[above]-v[below])*(at-float64(below))
}
