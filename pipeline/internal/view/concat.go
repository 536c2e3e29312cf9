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
	for _, child := range children {
		s.length += child.Len()
		s.tokens += float64(child.tokens * float64(child.Len()))
	}
	s.tokens /= float64(max(1, s.length))
	if slices.ContainsFunc(children, func(child *Set) bool { return child.draw != nil }) {
		s.draw, s.scattered = s.newConcatOrder, "calling concat after weighted or mix"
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
		s.childStarts, s.n = append(s.childStarts, s.n), s.n+child.n
		s.sizes = Sizes{append(s.sizes.Shards, child.sizes.Shards...), append(s.sizes.Units, child.sizes.Units...)}
		s.streams = s.streams || child.streams
		s.scattered = cmp.Or(s.scattered, child.scattered)
		for _, fact := range child.facts {
			s.facts = append(s.facts, fmt.Sprintf("source %d: %s", i, fact))
		}
	}
	return s, nil
}

// concatOrder is the order of a concatenation in which some children draw their samples.
type concatOrder struct {
	sampler.Order // of the children's epochs, end to end
	set           *Set
	starts        []int           // of those epochs
	draws         []sampler.Order // nil for a child that doesn't draw
}

func (s *Set) newConcatOrder(by Orderer) (_ sampler.Order, err error) {
	c, lengths := concatOrder{set: s, draws: make([]sampler.Order, len(s.children))}, make([]int, len(s.children))
	for i, child := range s.children {
		if lengths[i] = child.Len(); child.draw != nil {
			if c.draws[i], err = child.draw(by); err != nil {
				return nil, err
			}
		}
	}
	c.starts = starts(lengths)
	c.Order, err = by(&Set{n: s.length, sizes: oneShard(s.length)})
	return c, err
}

func (c concatOrder) String() string { return fmt.Sprintf("concat/1(%v of %v)", c.Order, c.draws) }

func (c concatOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	at, drawn := c.Order.Epoch(seed, epoch), make([]func(int) int, len(c.draws))
	for i, draw := range c.draws {
		if draw != nil {
			drawn[i] = draw.Epoch(seed+uint64(i)*0x9e3779b97f4a7c15, epoch)
		}
	}
	return func(pos int) int {
		pos = at(pos)
		i := interval(c.starts, pos)
		if pos -= c.starts[i]; drawn[i] != nil {
			pos = drawn[i](pos)
		}
		return c.set.childStarts[i] + pos
	}
}
