package view

import (
	"fmt"
	"slices"
	"sort"

	"github.com/shardfeed/shardfeed/sampler"
)

// Select returns the samples with these numbers, in this order. The caller must not change rows.
func (s *Set) Select(rows []int) (*Set, error) {
	if len(rows) == 0 {
		return nil, s.errorf("the selection is empty; select at least one of the %d %s", s.Len(), s.sampleKind())
	}
	if i := slices.IndexFunc(rows, func(row int) bool { return row < 0 || row >= s.Len() }); i >= 0 {
		return nil, s.errorf("selected index %d is out of range: the dataset has %d %s", rows[i], s.Len(), s.sampleKind())
	}
	some := s.fixedFor("select").Pick(rows)
	some.traits = some.withFact("a selection of %d (%s)", len(rows), digest(rows))
	return some, nil
}

// Pick is Select for rows that the caller has checked. It adds no fact, so a cursor doesn't record it.
func (s *Set) Pick(rows []int) *Set { return pickRows(s, rows) }

func pickRows[T int | int32](s *Set, rows []T) *Set {
	s = s.Fixed()
	some := &Set{child: s, pick: func(i int) int { return int(rows[i]) }, n: len(rows), traits: s.traits}
	if !slices.IsSorted(rows) {
		some.sizes, some.sorted, some.scattered = oneShard(len(rows)), false, "selecting rows in non-ascending order"
		return some
	}
	some.sizes = s.sizes.picked(func(end int) int {
		n, _ := slices.BinarySearch(rows, T(end))
		return n
	})
	return some
}

// omitRows returns the samples of a fixed set without some, which are ascending.
func omitRows[T int | int32](s *Set, rows []T) *Set {
	some := &Set{child: s, n: s.Len() - len(rows), traits: s.traits}
	some.pick = func(i int) int {
		return i + sort.Search(len(rows), func(k int) bool { return int(rows[k])-k > i }) // rows[k]-k samples stay before rows[k]
	}
	some.sizes = s.sizes.picked(func(end int) int {
		n, _ := slices.BinarySearch(rows, T(end))
		return end - n
	})
	return some
}

// Fixed returns a set that has the same samples in each epoch. If this one draws them, they are
// those of its first epoch, without shuffling and with the seed 0.
func (s *Set) Fixed() *Set {
	if s.draw == nil {
		return s
	}
	order, _ := s.draw(sequential) // it can't fail, since the operation has succeeded
	fixed := &Set{child: s, pick: order.Epoch(0, 0), n: s.length, sizes: oneShard(s.length), traits: s.traits}
	fixed.scattered = "applying an operation after weighted or mix"
	return fixed
}

func sequential(s *Set) (sampler.Order, error) { return sampler.Sequential(s.n), nil }

// fixedFor is Fixed, but warns that the named operation sees only one draw.
func (s *Set) fixedFor(operation string) *Set {
	if s.draw != nil {
		s.warn(fmt.Sprintf("%s: calling %s on a weighted or mixed dataset freezes one random sample of its rows, "+
			"so the same rows may be repeated or omitted in every epoch; call %[2]s first to avoid this", s.name, operation))
	}
	return s.Fixed()
}
