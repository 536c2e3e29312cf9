package view

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/sampler"
)

// Concat returns the samples of several sets, end to end.
func Concat(parts []*Set) (*Set, error) {
	s, err := join(parts)
	if err != nil {
		return nil, err
	}
	if err := s.RefuseStreams("concat", "use mix, or one pattern for all files"); err != nil {
		return nil, err
	}
	for _, part := range parts {
		s.length += part.Len()
		s.tokens += float64(part.tokens * float64(part.Len()))
	}
	s.tokens /= float64(max(1, s.length))
	if slices.ContainsFunc(parts, func(part *Set) bool { return part.draw != nil }) {
		s.draw, s.scattered = s.newConcatOrder, "concat after weighted or mix"
	}
	return s, nil
}

// join numbers the samples of several sets.
func join(parts []*Set) (*Set, error) {
	if len(parts) == 0 {
		return nil, errors.New("pipeline: the list of data sets is empty: give at least one")
	}
	head := parts[0]
	s := &Set{children: parts, traits: traits{name: head.name, packing: head.packing, buckets: head.buckets}}
	if len(parts) > 1 {
		s.name += fmt.Sprintf(" and %d more", len(parts)-1)
	}
	for i, part := range parts {
		if part.sampleKind() != head.sampleKind() {
			return nil, fmt.Errorf("pipeline: source %d (%s) has %s, and source 0 (%s) has %s: pack or bucket all sources alike", i, part.name, part.sampleKind(), head.name, head.sampleKind())
		}
		s.childStarts, s.n = append(s.childStarts, s.n), s.n+part.n
		s.sizes = Sizes{append(s.sizes.Shards, part.sizes.Shards...), append(s.sizes.Units, part.sizes.Units...)}
		s.streams = s.streams || part.streams
		s.scattered = cmp.Or(s.scattered, part.scattered)
		for _, fact := range part.facts {
			s.facts = append(s.facts, fmt.Sprintf("source %d: %s", i, fact))
		}
	}
	return s, nil
}

// concatOrder is the order of a concatenation in which some parts draw their samples.
type concatOrder struct {
	sampler.Order // of the parts' epochs, end to end
	set           *Set
	starts        []int           // of those epochs
	draws         []sampler.Order // nil for a part that doesn't draw
}

func (s *Set) newConcatOrder(by Orderer) (_ sampler.Order, err error) {
	c, lengths := concatOrder{set: s, draws: make([]sampler.Order, len(s.children))}, make([]int, len(s.children))
	for i, part := range s.children {
		if lengths[i] = part.Len(); part.draw != nil {
			if c.draws[i], err = part.draw(by); err != nil {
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
