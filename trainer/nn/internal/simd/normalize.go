package simd

// This file has the loops of batch normalization.

// partialSums are the accumulators of a reduction: value i is added to element i%vectorLen. The plain loops use them
// too, so that they round like the assembly.
type partialSums [vectorLen]float64

func (s *partialSums) total() float64 {
	return (s[0] + s[1]) + (s[2] + s[3]) + ((s[4] + s[5]) + (s[6] + s[7]))
}

// Sum returns the sum of x, computed in float64.
func Sum(x []float32) float64 {
	var sums partialSums
	done := wholeVectors(len(x))
	if done > 0 {
		sumAVX2(&sums, &x[0], done)
	}
	for i, v := range x[done:] {
		sums[i%vectorLen] += float64(v)
	}
	return sums.total()
}

// CenteredDot returns the sum of (x-xCenter)·(y-yCenter), computed in float64.
func CenteredDot(x, y []float32, xCenter, yCenter float64) float64 {
	y = y[:len(x)]
	var sums partialSums
	done := wholeVectors(len(x))
	if done > 0 {
		centeredDotAVX2(&sums, &x[0], &y[0], done, xCenter, yCenter)
	}
	for i, v := range x[done:] {
		sums[i%vectorLen] += float64((float64(v) - xCenter) * (float64(y[done+i]) - yCenter))
	}
	return sums.total()
}

// Normalize sets y to (x-mean)·scale + shift. y may be the same slice as x.
func Normalize(y, x []float32, mean, scale, shift float32) {
	x = x[:len(y)]
	done := wholeVectors(len(y))
	if done > 0 {
		normalizeAVX2(&y[0], &x[0], done, mean, scale, shift)
	}
	for i := done; i < len(y); i++ {
		y[i] = float32((x[i]-mean)*scale) + shift
	}
}

// NormalizeGradient sets dx to (dy - shift - (x-mean)·slope)·scale.
func NormalizeGradient(dx, dy, x []float32, mean, scale, shift, slope float32) {
	dy, x = dy[:len(dx)], x[:len(dx)]
	done := wholeVectors(len(dx))
	if done > 0 {
		normalizeGradientAVX2(&dx[0], &dy[0], &x[0], done, mean, scale, shift, slope)
	}
	for i := done; i < len(dx); i++ {
		dx[i] = (dy[i] - shift - float32((x[i]-mean)*slope)) * scale
	}
}
