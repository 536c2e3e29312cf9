package view

import (
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file builds mixtures, which draw their samples from several sources by weight. The user's weights are
// normalized to "shares" that add up to 1, and then approximated by the integer weights that package sampler
// uses (mixweights.go).

// Mix returns a set that draws length samples per epoch from its children, by weight. A length of 0 selects the
// sum of the children's epoch lengths. If the children are packed, the weights apply to tokens rather than rows.
// names is nil, or has one entry per child. For streams, see mixStreams.
func Mix(children []*Set, names []string, weights []float64, length int) (*Set, error) {
	if err := checkMixSources(children, names, weights); err != nil {
		return nil, err
	}
	s, err := join(children) // numbers the samples of the children end to end
	if err != nil {
		return nil, err
	}
	if slices.Max(weights) == 0 {
		return nil, s.errorf("invalid mixture weights %v: at least one must be greater than 0", weights)
	}
	if length < 0 { // 0 is not a length, but selects the default
		return nil, s.errorf("invalid mixture length %d: must be at least 1", length)
	}
	s.names = names
	shares := normalizeWeights(weights)
	// Properties are saved with a checkpoint, so that resuming detects a change.
	s.addProperty("mixture weights %.6g", shares)
	if s.packing != nil { // convert shares of tokens to shares of packed rows
		shares = tokenSharesToRowShares(children, shares)
	}
	if s.hasStreams {
		err = s.mixStreams(shares, length)
	} else {
		err = s.initMixture(shares, length)
	}
	return s, err
}

// checkMixSources validates the name and the weight of each source.
func checkMixSources(children []*Set, names []string, weights []float64) error {
	if len(weights) != len(children) {
		return fmt.Errorf("pipeline: mix requires one weight per source, but got %d sources and %d weights",
			len(children), len(weights))
	}
	for i, name := range names {
		if name == "" || !utf8.ValidString(name) || slices.Contains(names[:i], name) {
			return fmt.Errorf("pipeline: source %d (%s) has invalid name %q: names must be unique, "+
				"non-empty and valid UTF-8", i, children[i].name, name)
		}
	}
	for i, w := range weights {
		if w < 0 || math.IsNaN(w) || math.IsInf(w, 1) {
			return fmt.Errorf("pipeline: source %d (%s) has invalid weight %v: must be finite and non-negative",
				i, children[i].name, w)
		}
		if w > 0 && children[i].Len() == 0 {
			return fmt.Errorf("pipeline: source %d (%s) is empty, but has weight %v; remove it from the mixture",
				i, children[i].name, w)
		}
	}
	return nil
}

// initMixture configures s to draw length samples per epoch from its sources, in the proportions given by shares. A
// length of 0 means the combined length of the sources.
func (s *Set) initMixture(shares []float64, length int) error {
	if err := s.setShares(shares); err != nil {
		return err
	}
	s.weightedOrder = func(orderer Orderer) (sampler.Order, error) { return s.newMixtureOrder(orderer, length) }
	// Build one order now, without shuffling, to validate it and to learn the epoch length if length is 0.
	order, err := s.weightedOrder(sequentialOrder)
	if err != nil {
		return err
	}
	s.requestedLength = length
	s.epochLength = order.Len()
	s.addProperty("an epoch length of %d", s.epochLength)
	// Average the children's tokens per packed row. If they are not packed, this is 0.
	for i, child := range s.children {
		// The explicit float64 prevents a fused multiply-add, so that all CPUs round alike.
		s.tokensPerRow += float64(shares[i] * child.tokensPerRow)
	}
	return nil
}

// newMixtureOrder returns the sampling order of a mixture. orderer creates the order within each source.
func (s *Set) newMixtureOrder(orderer Orderer, length int) (sampler.Order, error) {
	sources := make([]sampler.Dataset, len(s.children))
	for i, child := range s.children {
		order, err := child.Order(orderer)
		if err != nil {
			return nil, err
		}
		sources[i] = sampler.Dataset{Rows: child.numSamples, Weight: s.weights[i], Order: order}
	}
	return sampler.MixtureN(length, sources...)
}

// setShares sets the fraction of samples to draw from each source, and converts the fractions to integer weights.
func (s *Set) setShares(shares []float64) error {
	for i, share := range shares {
		if share > 0 && share < smallestShare/1.001 { // the margin admits weights such as 1 and 1e-9
			return fault.Optionf("pipeline: source %d (%s) has a share of %.3g in the mixture, but the smallest share that can be "+
				"drawn is %g; raise its weight, or set it to 0", i, s.children[i].name, share, smallestShare)
		}
	}
	s.shares = shares
	s.weights, s.hasFineWeights = mixtureWeights(shares)
	return nil
}

// ShareAcrossEpochs corrects the mixtures that s draws from anew in each epoch, if rounding a source's share to whole
// rows changes it by more than 1%. Every epoch would otherwise round that share the same way, such as from 1.5 rows to 1.
// isStreaming says whether the sampling order is a streaming one, which needs no correction. Fixed draws keep their rows.
func (s *Set) ShareAcrossEpochs(isStreaming bool) {
	if !s.isWeightedOrMixed() && !s.hasStreams {
		return
	}
	for _, child := range s.children { // a source's order must stay the same if a resumed run sets its weight to 0
		child.ShareAcrossEpochs(isStreaming)
	}
	if s.weights == nil || s.hasStreams {
		return
	}
	if isStreaming && slices.ContainsFunc(s.OrderedSets(), func(o OrderedSet) bool { return o.Share > 0 }) {
		return
	}
	samples, isMissed := smallestMissedShare(s.weights, s.epochLength)
	if !isMissed {
		return
	}
	if samples >= 1 { // v0.13.0 corrected only shares below one row
		s.roundedWeights = s.weights
	}
	s.weights, s.hasFineWeights = withoutRounds(s.weights), true
}

// rebuildMixture mixes the sources of s again after they have been packed or bucketed; grouped holds the new sources.
// It adjusts the weights and the epoch length so that each source still contributes the same fraction of the documents.
//
// For example, if two equally weighted sources pack 2 and 8 documents per row, their new weights are 0.8 and 0.2.
func (s *Set) rebuildMixture(grouped []*Set) (*Set, error) {
	contributions := make([]float64, len(grouped)) // each source's groups per document of the mixture
	groupsPerDocument := 0.0
	for i := range grouped {
		groupCount, documentCount := float64(grouped[i].Len()), float64(s.children[i].Len())
		contributions[i] = s.shares[i] * groupCount / documentCount
		groupsPerDocument += contributions[i]
	}
	mixed, err := join(grouped)
	if err != nil {
		return nil, err
	}
	mixed.names = s.names
	mixed.addProperty("mixture weights %.6g of documents", s.shares)
	length := max(1, int(math.Round(groupsPerDocument*float64(s.epochLength))))
	return mixed, mixed.initMixture(normalizeWeights(contributions), length)
}
