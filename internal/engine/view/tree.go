package view

import (
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file walks the tree of sets, which has four kinds of node:
//
//   - A leaf has a table.
//   - A selection has one child, and childIndex maps each of its samples to a sample of that child.
//   - A grouping has one child, and a plan that packs or buckets the rows of that child.
//   - A join (a mixture or concatenation) has several children, whose samples it numbers end to end.

func isLeaf(s *Set) bool { return s.table != nil }
func isJoin(s *Set) bool { return s.children != nil }

// isGrouping reports whether s groups the rows of its input dataset into packed sequences or length buckets.
func isGrouping(s *Set) bool { return s.plan != nil }

// resolveSample follows a sample index through any selections, mixtures and concatenations until it reaches a table or
// a packed or bucketed dataset. It returns that dataset and the sample's index in it.
func (s *Set) resolveSample(sample int) (*Set, int) {
	for {
		switch {
		case s.childIndex != nil: // a selection
			s, sample = s.child, s.childIndex(sample)
		case isJoin(s):
			i := intervalIndex(s.childStarts, sample)
			s, sample = s.children[i], sample-s.childStarts[i]
		default: // a leaf or a grouping
			return s, sample
		}
	}
}

// findNodes walks the tree of datasets rooted at s from left to right and returns the nodes that satisfy match. It does
// not descend into matching nodes.
func (s *Set) findNodes(match func(*Set) bool) (sets []*Set) {
	if match(s) {
		return []*Set{s}
	}
	if s.child != nil {
		return s.child.findNodes(match)
	}
	for _, child := range s.children {
		sets = append(sets, child.findNodes(match)...)
	}
	return sets
}

// tables returns all source tables that the dataset reads from, in order.
func (s *Set) tables() (tables []*sourceTable) {
	for _, leaf := range s.findNodes(isLeaf) {
		tables = append(tables, leaf.table)
	}
	return tables
}

// Tables returns the shards.Table of each leaf that has one. It omits the leaves without files.
func (s *Set) Tables() (tables []*storage.Table) {
	for _, t := range s.tables() {
		if files, ok := t.Table.(*storage.Table); ok {
			tables = append(tables, files)
		}
	}
	return tables
}

// hasRemoteFiles reports whether any table must be downloaded.
func (s *Set) hasRemoteFiles() bool { return slices.ContainsFunc(s.Tables(), (*storage.Table).Remote) }

// assignSourceIndices recursively records which top-level source each dataset under s belongs to. The sources are the
// inputs of the outermost mixture or concatenation. The initial call must pass noSource.
func (s *Set) assignSourceIndices(source int) {
	s.source = source
	if s.child != nil {
		s.child.assignSourceIndices(source)
	}
	for i, child := range s.children {
		if source == noSource { // s is the outermost join, whose children are the sources
			child.assignSourceIndices(i)
		} else {
			child.assignSourceIndices(source)
		}
	}
}

// Close closes the tables and plans of the set. It may be called twice.
func (s *Set) Close() (err error) {
	for _, grouped := range s.findNodes(isGrouping) {
		grouped.plan.Close()
	}
	for _, t := range s.tables() {
		if t.stream != nil {
			err = errors.Join(err, t.stream.Close())
		} else if t.Table != nil && !t.isBorrowed { // a borrowed Table is closed by its owner
			// t.lengthReader measures the rows. It is often t.Table itself, which is safe to close twice.
			err = errors.Join(err, t.Table.Close(), t.lengthReader.Close())
		}
	}
	return err
}

// CloseAll closes the sets that aren't nil. It cleans up after an earlier error, so it ignores errors from closing.
func CloseAll(sets []*Set) {
	for _, s := range sets {
		if s != nil {
			_ = s.Close()
		}
	}
}
