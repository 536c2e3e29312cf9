package view

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file exposes the structure of a Set to the packages that build sampling orders and checkpoints.

// Source is one source of a mixture.
type Source struct {
	*Set
	Name   string // the name given by the user, or ""
	Weight int    // the integer weight for sampler.Mixture
}

// Label identifies the source in messages by its dataset name and its user-assigned name, if any.
func (s Source) Label() string {
	if s.Name != "" {
		return fmt.Sprintf("source %q (%s)", s.Name, s.Set.name)
	}
	return s.Set.name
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

// RequestedLength returns the epoch length that was passed to Mix, or 0 if none was specified.
func (s *Set) RequestedLength() int { return s.requestedLength }

// Sizes returns the number of the set's samples in each shard.
func (s *Set) Sizes() Sizes { return s.sizes }

// Rows returns the number of distinct sample indices. It equals Len unless the dataset is weighted, mixed or streamed.
func (s *Set) Rows() int { return s.numSamples }

// RowRange returns a set with the shard sizes of rows first to end-1. It can be used to build an order, but not
// to read. It returns nil if s is not a single table, or if the range is out of bounds.
func (s *Set) RowRange(first, end int) *Set {
	inBounds := 0 <= first && first <= end && end <= s.numSamples
	if s.table == nil || !inBounds {
		return nil
	}
	// rowsInRangeBefore counts the rows from first to end-1 that come before a given row.
	rowsInRangeBefore := func(row int) int { return max(0, min(row, end)-first) }
	sizes := s.sizes.subsetSizes(rowsInRangeBefore)
	subset := &Set{table: s.table, numSamples: end - first, sizes: sizes, inheritedFields: s.inheritedFields}
	subset.properties = slices.Clone(s.Properties())
	subset.properties[0] = fmt.Sprintf("%d rows", subset.numSamples)
	return subset
}

// OrderedSet is a set that gets a sampling order of its own, such as a source of a mixture.
type OrderedSet struct {
	*Set
	Share float64 // the fraction of all samples that come from this set
}

// OrderedSets returns the parts of s that are read in the order that the user has chosen, such as a shuffle:
//   - A plain set returns itself.
//   - A mixture returns the OrderedSets of its sources.
//   - A weighted set returns nothing, because its order ignores shard boundaries. The same goes for a concatenation
//     that contains a weighted or mixed set.
func (s *Set) OrderedSets() (sets []OrderedSet) {
	if !s.isWeightedOrMixed() {
		return []OrderedSet{{Set: s, Share: 1}}
	}
	for i, share := range s.shares { // only a mixture has shares; other sets return nothing
		for _, inner := range s.children[i].OrderedSets() {
			sets = append(sets, OrderedSet{Set: inner.Set, Share: inner.Share * share})
		}
	}
	return sets
}

// UnitBytes returns the stored size of each unit. A unit is the data that is downloaded at once.
func (s *Set) UnitBytes() (sizes []int64) {
	for _, t := range s.Tables() {
		sizes = append(sizes, unitBytes(t)...)
	}
	return sizes
}

// unitBytes returns the size in bytes of each separately downloaded part of t. If the parts are not individual files,
// their sizes are estimated from their row counts.
func unitBytes(t *storage.Table) []int64 {
	var fileSizes []int64
	var totalBytes float64
	for _, size := range t.Files() {
		fileSizes = append(fileSizes, size)
		totalBytes += float64(size)
	}
	unitRows := t.Units()
	if len(unitRows) == len(fileSizes) { // one file per unit
		return fileSizes
	}
	// Divide the total size among the units in proportion to their rows.
	var estimates []int64
	for _, rows := range unitRows {
		estimates = append(estimates, int64(totalBytes*float64(rows)/float64(max(1, t.Len()))))
	}
	return estimates
}
