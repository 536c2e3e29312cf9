package view

import (
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/sampler"
)

// This file builds mixtures, which draw their samples from several sources by weight. The user's weights are
// normalized to "shares" that add up to 1, and then approximated by the integer weights that package sampler
// uses.

// Mix returns a set that draws length samples per epoch from its children, by weight. A length of 0 selects the
// sum of the children's epoch lengths. If the children are packed, the weights apply to tokens rather than rows.
// names is nil, or has one entry per child. For streams, see mixStreams.
func Mix(children []*Set, names []string, weights []float64, length int) (*Set, error) {
	if len(weights) != len(children) {
		return nil, fmt.Errorf("pipeline: mix requires one weight per source, but got %d sources and %d weights",
			len(children), len(weights))
	}
	for i, name := range names {
		if name == "" || !utf8.ValidString(name) || slices.Contains(names[:i], name) {
			return nil, fmt.Errorf("pipeline: source %d (%s) has invalid name %q: names must be unique, "+
				"non-empty and valid UTF-8", i, children[i].name, name)
		}
	}
	for i, w := range weights {
		if w < 0 || math.IsNaN(w) || math.IsInf(w, 1) {
			return nil, fmt.Errorf("pipeline: source %d (%s) has invalid weight %v: must be finite and non-negative",
				i, children[i].name, w)
		} else if w > 0 && children[i].Len() == 0 {
			return nil, fmt.Errorf("pipeline: source %d (%s) is empty, but has weight %v; remove it from the mixture",
				i, children[i].name, w)
		}
	}
	s, err := join(children)
	switch {
	case err != nil:
		return nil, err
	case slices.Max(weights) == 0:
		return nil, s.errorf("invalid mixture weights %v: at least one must be greater than 0", weights)
	case length < 0:
		return nil, s.errorf("invalid mixture length %d: must be at least 1", length)
	}
	s.names = names
	shares := normalized(weights)
	s.traits = s.withFact("mixture weights %.6g", shares)
	if s.packing != nil {
		shares = rowShares(children, shares)
	}
	if s.streams {
		return s, s.mixStreams(shares, length)
	}
	return s, s.mix(shares, length)
}

// mix turns a joined set into a mixture with the given shares and epoch length.
func (s *Set) mix(shares []float64, length int) error {
	s.setShares(shares)
	s.draw = func(orderer Orderer) (sampler.Order, error) {
		sets := make([]sampler.Dataset, len(s.children))
		for i, child := range s.children {
			order, err := child.Order(orderer)
			if err != nil {
				return nil, err
			}
			sets[i] = sampler.Dataset{Rows: child.n, Weight: s.weights[i], Order: order}
		}
		return sampler.MixtureN(length, sets...)
	}
	// Build the order once, to validate it and to learn the epoch length if length is 0.
	order, err := s.draw(sequential)
	if err != nil {
		return err
	}
	s.givenLength = length
	s.length = order.Len()
	s.traits = s.withFact("an epoch length of %d", s.length)
	// For packed sources, compute the average number of tokens per row.
	for i, child := range s.children {
		s.tokensPerRow += float64(shares[i] * child.tokensPerRow) // the conversion prevents a fused multiply-add, so all CPUs round alike
	}
	return nil
}

// setShares stores the shares and their integer weights. It warns if rounding changes a share by more than 10%.
func (s *Set) setShares(shares []float64) {
	s.shares = shares
	s.weights = integerWeights(shares)
	sum := float64(sumOf(s.weights))
	for i, share := range shares {
		drawn := float64(s.weights[i]) / sum
		if math.Abs(drawn-share) > share/10 {
			s.warn(fmt.Sprintf("the normalized weight of source %d (%s) was rounded from %.3g to %.3g; "+
				"for better precision, group the low-weight sources in a nested mixture", i, s.children[i].name, share, drawn))
			return
		}
	}
}

// remix returns the mixture with its children replaced by their packed rows or buckets. It converts the
// weights and the length, so that each source keeps its share of the documents.
//
// For example, two sources have equal shares, and pack 2 and 8 documents into a row. Per document of the mixture,
// they then contribute 1/4 and 1/16 of a row, so their shares of the packed rows are 0.8 and 0.2.
func (s *Set) remix(children []*Set) (*Set, error) {
	groups := make([]float64, len(children)) // each source's packed rows or buckets, per document of the mixture
	groupsPerDocument := 0.0
	for i, child := range children {
		groups[i] = s.shares[i] * float64(child.Len()) / float64(s.children[i].Len())
		groupsPerDocument += groups[i]
	}
	mixed, err := join(children)
	if err != nil {
		return nil, err
	}
	mixed.names = s.names
	mixed.traits = mixed.withFact("mixture weights %.6g of documents", s.shares)
	length := max(1, int(math.Round(groupsPerDocument*float64(s.length))))
	return mixed, mixed.mix(normalized(groups), length)
}

// rowShares converts shares of tokens to shares of packed rows, which differ since sources have different
// amounts of padding. For example, equal shares of tokens from sources with 100 and 50 tokens per row require
// 1/3 and 2/3 of the rows. If the difference is negligible for every source, it returns tokenShares unchanged.
func rowShares(children []*Set, tokenShares []float64) []float64 {
	rows := make([]float64, len(children))
	for i, child := range children {
		rows[i] = tokenShares[i] / child.tokensPerRow
	}
	rows = normalized(rows)
	// A difference is negligible if it is below both 0.005 and a twentieth of the share. 1e-12 lets a share of 0 pass.
	isClose := func(rowShare, tokenShare float64) bool {
		return math.Abs(rowShare-tokenShare) < min(0.005, tokenShare/20+1e-12)
	}
	if slices.EqualFunc(rows, tokenShares, isClose) {
		return tokenShares
	}
	return rows
}

// normalized scales weights so that they add up to 1. Dividing by the largest first avoids overflow.
func normalized(weights []float64) []float64 {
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

// integerWeights approximates shares by integer weights that add up to at most 65,536. It tries increasing scales,
// and keeps the one with the smallest maximum error. A positive share gets a weight of at least 1.
func integerWeights(shares []float64) []int {
	best := make([]int, len(shares))
	weights := make([]int, len(shares))
	bestError := math.Inf(1)
	for scale := 1.0; bestError > 1e-12; scale++ {
		sum, maxError := 0, 0.0
		for i, share := range shares {
			atLeast := math.Ceil(share) // 1 for a positive share, and otherwise 0
			weights[i] = int(max(atLeast, math.Round(share*scale)))
			sum += weights[i]
		}
		if sum > 1<<16 {
			break
		}
		for i, share := range shares {
			maxError = max(maxError, math.Abs(float64(weights[i])/float64(sum)-share))
		}
		if maxError < bestError-1e-13 { // keep the smaller weights if the gain is only floating-point noise
			bestError = maxError
			copy(best, weights)
		}
	}
	return best
}
