package view

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/intmath"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
)

// This file contains the arithmetic for the weights of a mixture. Shares are weights that add up to 1.

// normalizeWeights returns a copy of weights scaled to sum to 1. It divides by the largest weight first to avoid
// overflow.
func normalizeWeights(weights []float64) []float64 {
	shares := make([]float64, len(weights))
	largest := slices.Max(weights)
	sum := 0.0
	for _, w := range weights {
		sum += w / largest
	}
	for i, w := range weights {
		shares[i] = w / largest / sum
	}
	return shares
}

// tokenSharesToRowShares converts each source's fraction of a mixture's tokens to its fraction of the packed rows. The
// two differ when the sources have different amounts of padding. For example, sources with 100 and 50 tokens per row
// must supply 1/3 and 2/3 of the rows to supply equally many tokens.
func tokenSharesToRowShares(sources []*Set, tokenShares []float64) []float64 {
	rowWeights := make([]float64, len(sources))
	for i, source := range sources {
		rowWeights[i] = tokenShares[i] / source.tokensPerRow
	}
	shares := normalizeWeights(rowWeights)
	if slices.EqualFunc(shares, tokenShares, approximatelyEqual) {
		return tokenShares // keep the user's exact ratios
	}
	return shares
}

// approximatelyEqual reports whether got is within both an absolute tolerance of 0.005 and a relative tolerance of 5%
// of want.
func approximatelyEqual(got, want float64) bool {
	const epsilon = 1e-12 // so that two shares of 0 count as equal
	return math.Abs(got-want) < min(0.005, want/20+epsilon)
}

const (
	// fineScale is the approximate sum of the integer weights of a mixture that has tiny shares. It leaves room to
	// multiply a weight by a number of rows.
	fineScale = 1e11
	// smallestShare is the smallest positive share that a mixture can draw.
	smallestShare = 100 / fineScale
)

// mixtureWeights converts shares, which sum to 1 and are 0 or at least smallestShare, to integers that miss no share by
// more than 1%. isFine reports whether that needs larger integers than those of integerWeights. Small integers are
// preferred, because saved states depend on them.
func mixtureWeights(shares []float64) (weights []int, isFine bool) {
	weights = integerWeights(shares)
	sum := float64(intmath.Sum(weights))
	for i, share := range shares {
		if sum == 0 || math.Abs(float64(weights[i])/sum-share) > share/100 {
			return fineWeights(shares), true
		}
	}
	return weights, false
}

// fineWeights converts shares to integers by scaling them, so that smallestShare becomes 100.
func fineWeights(shares []float64) []int {
	weights := make([]int, len(shares))
	for i, share := range shares {
		weights[i] = int(math.Round(share * fineScale))
	}
	return weights
}

// smallestMissedShare returns the smallest number of samples per epoch that a source is owed, among the sources whose
// share the sampler misses by more than 1%. isMissed is false if there is no such source.
func smallestMissedShare(weights []int, length int) (samples float64, isMissed bool) {
	weights = slices.DeleteFunc(slices.Clone(weights), func(weight int) bool { return weight == 0 })
	mix, err := ordering.NewMix(length, weights)
	if err != nil || !mix.HasRounds() { // building the order reports the error
		return 0, false
	}
	sum := float64(intmath.Sum(weights))
	samples = math.Inf(1)
	for i, weight := range weights {
		want := float64(weight) * float64(length) / sum
		if math.Abs(float64(mix.SamplesPerEpoch(i))-want) > want/100 {
			samples, isMissed = min(samples, want), true
		}
	}
	return samples, isMissed
}

// withoutRounds returns weights with almost the same ratios, whose sum exceeds ordering.MaxRoundWeights even after
// dividing by their greatest common divisor. The sampler then continues its pattern from one epoch to the next.
func withoutRounds(weights []int) []int {
	scaled := make([]int, len(weights))
	for i, weight := range weights {
		scaled[i] = weight * ordering.MaxRoundWeights
	}
	scaled[slices.Index(weights, slices.Max(weights))]++
	return scaled
}

// integerWeights converts shares, which sum to 1, to small integers with approximately the same ratios. For example,
// [0.25, 0.75] becomes [1, 3]. It tries increasing scale factors and keeps the one with the least rounding error.
func integerWeights(shares []float64) []int {
	const (
		maxSum         = 1 << 16 // the limit for the sum of the weights
		exactEnough    = 1e-12   // an error that ends the search
		minImprovement = 1e-13   // a smaller gain is floating-point noise, and does not justify larger weights
	)
	best := make([]int, len(shares))
	bestError := math.Inf(1)
	weights := make([]int, len(shares))
	for scale := 1.0; bestError > exactEnough; scale++ {
		for i, share := range shares {
			atLeast := math.Ceil(share) // 1 for any positive share, so that its source is never rounded away
			weights[i] = int(max(atLeast, math.Round(share*scale)))
		}
		sum := intmath.Sum(weights)
		if sum > maxSum {
			break
		}
		if maxError := maxShareError(shares, weights, sum); maxError < bestError-minImprovement {
			bestError = maxError
			copy(best, weights)
		}
	}
	return best
}

// maxShareError returns the largest difference between shares[i] and weights[i]/sum.
func maxShareError(shares []float64, weights []int, sum int) (maxError float64) {
	for i, share := range shares {
		maxError = max(maxError, math.Abs(float64(weights[i])/float64(sum)-share))
	}
	return maxError
}
