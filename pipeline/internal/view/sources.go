package view

import (
	"fmt"
	"strings"
)

// Source is one source of a mixture.
type Source struct {
	*Set
	Name   string // or ""
	Weight int    // as sampler.Mixture takes it
}

// Label names the source in a message.
func (s Source) Label() string {
	if s.Name != "" {
		return fmt.Sprintf("source %q (%s)", s.Name, s.name)
	}
	return s.name
}

// Sources returns the sources of a mixture, or nil for other sets.
func (s *Set) Sources() (sources []Source) {
	for i, weight := range s.weights {
		sources = append(sources, Source{Set: s.children[i], Weight: weight})
		if s.names != nil {
			sources[i].Name = s.names[i]
		}
	}
	return sources
}

// GivenLength returns the length that a mixture was made with, which may be 0.
func (s *Set) GivenLength() int { return s.givenLength }

// Sizes returns the sizes of the shards that the set's samples lie in.
func (s *Set) Sizes() Sizes { return s.sizes }

// Rows returns how many different numbers the samples have. It is Len, unless the set draws them.
func (s *Set) Rows() int { return s.n }

// Facts returns the texts that identify the set in a cursor, one or more for each operation.
func (s *Set) Facts() []string {
	if s.facts == nil { // the program's own data
		return []string{fmt.Sprintf("%d rows", s.n)}
	}
	return s.facts
}

// Paths returns a short name for each table, which stays if the data moves.
func (s *Set) Paths() (names []string) {
	for _, t := range s.tables() {
		names = append(names, shortName(t.name))
	}
	return names
}

// Between returns a set that has the shard sizes of the rows from first to end-1. Use it only to make
// an order, and not to read. It returns nil unless s is one table that has these rows.
func (s *Set) Between(first, end int) *Set {
	if s.table == nil || first < 0 || first > end || end > s.n {
		return nil
	}
	sizes := s.sizes.picked(func(row int) int { return max(0, min(row, end)-first) })
	return &Set{table: s.table, n: end - first, sizes: sizes, traits: s.traits}
}

// OrderedSet is a set of counted rows that gets an order of its own, such as a source of a mixture.
type OrderedSet struct {
	*Set
	Share float64 // of all samples
}

// OrderedSets returns the sets that Order passes to its Orderer: s itself, or the sources of a mixture,
// also of nested ones. It leaves out the results of Weighted, and of a Concat of sets that draw their
// samples, since these ignore the shards.
func (s *Set) OrderedSets() (sets []OrderedSet) {
	if s.draw == nil {
		return []OrderedSet{{s, 1}}
	}
	for i, share := range s.shares {
		for _, inner := range s.children[i].OrderedSets() {
			sets = append(sets, OrderedSet{inner.Set, inner.Share * share})
		}
	}
	return sets
}

// UnitBytes returns the stored size of each unit that the set reads from. The units of a file
// share its size by their rows.
func (s *Set) UnitBytes() (bytes []int64) {
	for _, t := range s.Tables() {
		var sizes []int64
		var all float64
		for _, size := range t.Files() {
			sizes = append(sizes, size)
			all += float64(size)
		}
		units := t.Units()
		if len(units) == len(sizes) {
			bytes = append(bytes, sizes...)
			continue
		}
		for _, rows := range units {
			bytes = append(bytes, int64(all*float64(rows)/float64(max(1, t.Len()))))
		}
	}
	return bytes
}

// SplitDescription undoes Describe.
func SplitDescription(description string) (facts, paths []string) {
	text, names, found := strings.Cut(description, namesFact)
	if found {
		paths = strings.Split(names, ", ")
	}
	return strings.Split(text, "; "), paths
}
