package view

import (
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/sampler"
)

// Mix returns a set that draws length samples from several in each epoch, by weight. The weights
// of packed sets are shares of tokens. names is nil, or has one for each part.
func Mix(parts []*Set, names []string, weights []float64, length int) (*Set, error) {
	if len(weights) != len(parts) {
		return nil, fmt.Errorf("pipeline: the mixture has %d sources and %d weights: give a weight for each", len(parts), len(weights))
	}
	for i, name := range names {
		if name == "" || !utf8.ValidString(name) || slices.Contains(names[:i], name) {
			return nil, fmt.Errorf("pipeline: source %d (%s) has the name %q: give each source a name of its own, in UTF-8", i, parts[i].name, name)
		}
	}
	for i, w := range weights {
		if !(w >= 0) || math.IsInf(w, 1) {
			return nil, fmt.Errorf("pipeline: source %d (%s) has the weight %v: use a finite weight of 0 or more", i, parts[i].name, w)
		} else if w > 0 && parts[i].Len() == 0 {
			return nil, fmt.Errorf("pipeline: source %d (%s) is empty, and has the weight %v: leave it out", i, parts[i].name, w)
		}
	}
	s, err := join(parts)
	switch {
	case err != nil:
		return nil, err
	case slices.Max(weights) == 0:
		return nil, s.errorf("the weights of the mixture are %v: at least one must be above 0", weights)
	case length < 0:
		return nil, s.errorf("the length of the mixture is %d: use 1 or more", length)
	}
	s.names = names
	shares := normalized(weights)
	if s.traits = s.withFact("mixture weights %.6g", shares); s.packing != nil {
		shares = rowShares(parts, shares)
	}
	if s.streams {
		return s, s.mixStreams(shares, length)
	}
	return s, s.mix(shares, length)
}

// mix makes the set draw these shares of its parts.
func (s *Set) mix(shares []float64, length int) error {
	weights := wholeNumbers(shares)
	s.warnOfRounding(shares, weights)
	s.draw = func(by Orderer) (sampler.Order, error) {
		sets := make([]sampler.Dataset, len(s.children))
		for i, part := range s.children {
			order, err := part.Order(by)
			if err != nil {
				return nil, err
			}
			sets[i] = sampler.Dataset{Rows: part.n, Weight: weights[i], Order: order}
		}
		return sampler.MixtureN(length, sets...)
	}
	order, err := s.draw(sequential)
	if err != nil {
		return err
	}
	s.shares, s.weights = shares, weights
	s.givenLength, s.length = length, order.Len()
	s.traits = s.withFact("an epoch length of %d", s.length)
	for i, part := range s.children {
		s.tokens += float64(shares[i] * part.tokens) // the conversion forbids a fused operation, which some CPUs lack
	}
	return nil
}

// warnOfRounding warns if the whole weights miss the share of a source by more than a tenth.
func (s *Set) warnOfRounding(shares []float64, weights []int) {
	sum := float64(starts(weights)[len(weights)])
	for i, share := range shares {
		drawn := float64(weights[i]) / sum
		if math.Abs(drawn-share) > share/10 {
			s.warn(fmt.Sprintf("the weight of source %d (%s) is rounded from %.3g to %.3g of the mixture: for so small a share, mix it with a small source first, and then mix the result with the others", i, s.children[i].name, share, drawn))
			return
		}
	}
}

// remix returns the mixture with packed or bucketed parts. Documents keep their shares.
func (s *Set) remix(parts []*Set) (*Set, error) {
	groups, sum := make([]float64, len(parts)), 0.0 // for a document of the mixture
	for i, part := range parts {
		groups[i] = s.shares[i] * float64(part.Len()) / float64(s.children[i].Len())
		sum += groups[i]
	}
	mixed, err := join(parts)
	if err != nil {
		return nil, err
	}
	mixed.names = s.names
	mixed.traits = mixed.withFact("mixture weights %.6g of documents", s.shares)
	return mixed, mixed.mix(normalized(groups), max(1, int(math.Round(sum*float64(s.length)))))
}

// rowShares returns the shares of rows that give these shares of tokens. It keeps the given ones if
// padding changes none by more than half a percent of all tokens.
func rowShares(parts []*Set, tokens []float64) []float64 {
	rows := make([]float64, len(parts))
	for i, part := range parts {
		rows[i] = tokens[i] / part.tokens
	}
	if rows = normalized(rows); slices.EqualFunc(rows, tokens, func(a, b float64) bool { return math.Abs(a-b) < min(0.005, b/20+1e-12) }) {
		return tokens
	}
	return rows
}

func normalized(weights []float64) []float64 {
	shares, largest, sum := make([]float64, len(weights)), slices.Max(weights), 0.0
	for _, w := range weights {
		sum += w / largest
	}
	for i, w := range weights {
		shares[i] = w / largest / sum
	}
	return shares
}

// wholeNumbers returns the weights for sampler.Mixture that come closest to the shares.
func wholeNumbers(shares []float64) []int {
	best, weights, least := make([]int, len(shares)), make([]int, len(shares)), math.Inf(1)
	for scale := 1.0; least > 1e-12; scale++ {
		sum, worst := 0, 0.0
		for i, share := range shares {
			weights[i] = int(max(math.Ceil(share), math.Round(share*scale)))
			sum += weights[i]
		}
		if sum > 1<<16 {
			break
		}
		for i, share := range shares {
			worst = max(worst, math.Abs(float64(weights[i])/float64(sum)-share))
		}
		if worst < least-1e-13 {
			least = worst
			copy(best, weights)
		}
	}
	return best
}
