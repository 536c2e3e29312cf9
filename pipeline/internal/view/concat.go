package view

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// Concat returns the samples of several sets, end to end.
func Concat(children []*Set) (*Set, error) {
	s, err := join(children)
	if err != nil {
		return nil, err
	}
	if err := s.RefuseStreams("concat", "use mix, or create one stream with a glob pattern that matches all files"); err != nil {
		return nil, err
	}
	totalTokens := 0.0 // stays 0 unless the children are packed
	for _, child := range children {
		s.length += child.Len()
		totalTokens += float64(child.tokensPerRow * float64(child.Len())) // the conversion prevents a fused multiply-add
	}
	s.tokensPerRow = totalTokens / float64(max(1, s.length)) // the average per packed row
	if slices.ContainsFunc(children, (*Set).isWeightedOrMixed) {
		s.draw = s.newConcatOrder
		s.scatteredBy = "calling concat after weighted or mix"
	}
	return s, nil
}

// join returns a set that numbers the samples of several sets end to end. Concat and Mix build on it.
func join(children []*Set) (*Set, error) {
	if len(children) == 0 {
		return nil, errors.New("pipeline: at least one dataset is required")
	}
	head := children[0]
	s := &Set{children: children, traits: traits{name: head.name, packing: head.packing, buckets: head.buckets}}
	if len(children) > 1 {
		s.name += fmt.Sprintf(" and %d more", len(children)-1)
	}
	for i, child := range children {
		if child.sampleKind() != head.sampleKind() {
			return nil, fmt.Errorf("pipeline: source %d (%s) consists of %s, but source 0 (%s) consists of %s; "+
				"use the same packing or bucketing for all sources",
				i, child.name, child.sampleKind(), head.name, head.sampleKind())
		}
		s.childStarts = append(s.childStarts, s.n)
		s.n += child.n
		s.sizes = Sizes{append(s.sizes.Shards, child.sizes.Shards...), append(s.sizes.Units, child.sizes.Units...)}
		s.streams = s.streams || child.streams
		s.scatteredBy = cmp.Or(s.scatteredBy, child.scatteredBy)
		for _, fact := range child.facts {
			s.facts = append(s.facts, fmt.Sprintf("source %d: %s", i, fact))
		}
	}
	return s, nil
}

// concatOrder is the sampling order of a concatenation in which some children are weighted or mixed, and
// therefore draw different samples in each epoch. It maps a position to a child and a position in that child's
// epoch, and then asks the child's order for the sample.
//
// For example, if the children's epochs have 5 and 3 samples, position 6 is position 1 in the epoch of child 1.
type concatOrder struct {
	sampler.Order // orders the positions of all children's epochs, laid end to end
	set           *Set
	starts        []int           // the first position of each child's epoch
	draws         []sampler.Order // the order of each weighted or mixed child; nil for a plain child
}

// newConcatOrder returns the concatOrder of s. orderer creates the order that the user has chosen.
func (s *Set) newConcatOrder(orderer Orderer) (_ sampler.Order, err error) {
	c := concatOrder{set: s, draws: make([]sampler.Order, len(s.children))}
	lengths := make([]int, len(s.children))
	for i, child := range s.children {
		lengths[i] = child.Len()
		if child.draw != nil {
			if c.draws[i], err = child.draw(orderer); err != nil {
				return nil, err
			}
		}
	}
	c.starts = starts(lengths)
	positions := &Set{n: s.length, sizes: oneShard(s.length)} // a placeholder with one sample per position
	c.Order, err = orderer(positions)
	return c, err
}

func (c concatOrder) String() string { return fmt.Sprintf("concat/1(%v of %v)", c.Order, c.draws) }

func (c concatOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	reorder := c.Order.Epoch(seed, epoch)
	childSampleAt := make([]func(int) int, len(c.draws))
	for i, draw := range c.draws {
		if draw != nil {
			childSampleAt[i] = draw.Epoch(seed+uint64(i)*0x9e3779b97f4a7c15, epoch) // seed each child differently
		}
	}
	return func(pos int) int {
		joinedPos := reorder(pos)
		child := intervalIndex(c.starts, joinedPos)
		childPos := joinedPos - c.starts[child]
		firstSample := c.set.childStarts[child]
		if childSampleAt[child] == nil { // in a plain child, positions are sample numbers
			return firstSample + childPos
		}
		return firstSample + childSampleAt[child](childPos)
	}
}
