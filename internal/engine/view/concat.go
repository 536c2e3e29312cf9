package view

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// Concat returns the concatenation of the given datasets.
func Concat(children []*Set) (*Set, error) {
	s, err := join(children)
	if err != nil {
		return nil, err
	}
	if err := s.CheckNoStreams("concat", "to combine several streams, use mix instead of concat, "+
		"or read all of their files as one stream with a glob pattern"); err != nil {
		return nil, err
	}
	totalTokens := 0.0 // stays 0 unless the children are packed
	for _, child := range children {
		s.epochLength += child.Len()
		// The outer conversion prevents a fused multiply-add, so that the sum is the same on all CPUs.
		totalTokens += float64(child.tokensPerRow * float64(child.Len()))
	}
	s.tokensPerRow = totalTokens / float64(max(1, s.epochLength)) // the average per packed row
	if slices.ContainsFunc(children, (*Set).isWeightedOrMixed) {
		s.weightedOrder = s.newConcatOrder // such children draw different samples in each epoch, so s does too
		s.scatteredBy = "calling concat after weighted or mix"
	}
	return s, nil
}

// join returns a dataset that contains the samples of all children, indexed consecutively. It is the common part of
// Concat and Mix.
func join(children []*Set) (*Set, error) {
	if len(children) == 0 {
		return nil, errors.New("pipeline: mix and concat require at least one dataset")
	}
	first := children[0]
	s := &Set{
		children:        children,
		inheritedFields: inheritedFields{name: first.name, packing: first.packing, isBucketed: first.isBucketed},
	}
	if len(children) > 1 {
		s.name += fmt.Sprintf(" and %d more", len(children)-1)
	}
	for i, child := range children {
		if child.sampleKind() != first.sampleKind() {
			return nil, fmt.Errorf("pipeline: cannot combine the datasets: source %d (%s) consists of %s, "+
				"but source 0 (%s) consists of %s; use the same packing or bucketing for all sources",
				i, child.name, child.sampleKind(), first.name, first.sampleKind())
		}
		s.childStarts = append(s.childStarts, s.numSamples)
		s.numSamples += child.numSamples
		s.sizes.Shards = append(s.sizes.Shards, child.sizes.Shards...)
		s.sizes.Units = append(s.sizes.Units, child.sizes.Units...)
		s.hasStreams = s.hasStreams || child.hasStreams
		s.scatteredBy = cmp.Or(s.scatteredBy, child.scatteredBy)
		for _, property := range child.properties { // these identify the dataset in checkpoints
			s.properties = append(s.properties, fmt.Sprintf("source %d: %s", i, property))
		}
	}
	return s, s.alignMatrices()
}

// concatOrder is the sampling order for a concatenation of datasets, some of which are weighted or mixed and so draw
// different samples in each epoch.
//
// It shuffles positions in the concatenated epochs, then maps each position to a sample using the child dataset's own
// order. For example, with epochs of 5 and 3 samples, position 6 is position 1 of the second child.
type concatOrder struct {
	sampler.Order // the order of the positions
	set           *Set
	epochStarts   []int           // the first position of each child's epoch
	childOrders   []sampler.Order // the order of each weighted or mixed child; nil for a plain child
}

// newConcatOrder returns the sampling order for a concatenation that includes weighted or mixed datasets. orderer
// creates the underlying order selected by the user, such as a shuffle.
func (s *Set) newConcatOrder(orderer Orderer) (_ sampler.Order, err error) {
	c := concatOrder{set: s, childOrders: make([]sampler.Order, len(s.children))}
	epochLengths := make([]int, len(s.children))
	for i, child := range s.children {
		epochLengths[i] = child.Len()
		if child.isWeightedOrMixed() {
			if c.childOrders[i], err = child.weightedOrder(orderer); err != nil {
				return nil, err
			}
		}
	}
	c.epochStarts = prefixSums(epochLengths)
	positions := &Set{numSamples: s.epochLength, sizes: oneShard(s.epochLength)} // one sample per position
	c.Order, err = orderer(positions)
	return c, err
}

func (c concatOrder) String() string {
	return fmt.Sprintf("concat/1(%v of %v)", c.Order, c.childOrders)
}

func (c concatOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	const seedStride = 0x9e3779b97f4a7c15 // a large odd number, which gives each child a different seed
	shuffledPosition := c.Order.Epoch(seed, epoch)
	childSampleAt := make([]func(int) int, len(c.childOrders))
	for i, order := range c.childOrders {
		if order != nil {
			childSampleAt[i] = order.Epoch(seed+uint64(i)*seedStride, epoch)
		}
	}
	return func(pos int) int {
		pos = shuffledPosition(pos)
		child := intervalIndex(c.epochStarts, pos)
		posInChild := pos - c.epochStarts[child]
		firstSample := c.set.childStarts[child]
		if childSampleAt[child] == nil { // in a plain child, positions are sample numbers
			return firstSample + posInChild
		}
		return firstSample + childSampleAt[child](posInChild)
	}
}
