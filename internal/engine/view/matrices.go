package view

import (
	"fmt"
	"maps"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file compares the matrices of the sources. A matrix (see Options.Matrices) stacks several stored columns,
// called its members, into one column of the batches.

// alignMatrices gives each matrix whose members are selected automatically the order that it has in the first source.
// It returns an error if the sources have equally many members, but not the same ones.
func (s *Set) alignMatrices() error {
	firstTableWith := map[string]*sourceTable{}
	for _, t := range s.tables() {
		members := t.fileTraits().Members
		for _, matrix := range slices.Sorted(maps.Keys(members)) {
			first := firstTableWith[matrix]
			if first == nil {
				firstTableWith[matrix] = t
				continue
			}
			want, got := first.fileTraits().Members[matrix], members[matrix]
			isListed := len(t.opts.Matrices[matrix]) > 0
			switch {
			case isListed || t.readMode.isPacked() || len(want) != len(got) || slices.Equal(want, got):
			case equalIgnoringOrder(want, got) && !t.isBorrowed:
				if err := t.reopenWithMembers(matrix, want); err != nil {
					return err
				}
			case !t.isTransformed():
				return fault.Optionf("pipeline: matrix %q has columns %s in %s, but %s in %s, so the features do not line up; "+
					"list the columns of each source in Options.Matrices", matrix, printable.List(want), first.name, printable.List(got), t.name)
			}
		}
	}
	return nil
}

// reopenWithMembers reopens the table's files, with the members of the named matrix in the given order.
func (t *sourceTable) reopenWithMembers(matrix string, members []string) error {
	t.hasReorderedMatrix = true
	listMembers := func(opts storage.Options) storage.Options {
		opts.Matrices = maps.Clone(opts.Matrices)
		opts.Matrices[matrix] = members
		if len(opts.Columns) == 0 { // otherwise the index of a pandas DataFrame would become a column
			opts.Columns = slices.Sorted(maps.Keys(opts.Matrices))
		}
		return opts
	}
	if t.stream != nil {
		err := t.stream.Reopen(t.openStream, listMembers(t.stream.Options))
		t.Table = t.stream.Head()
		return err
	}
	reopened, err := t.openFiles(listMembers(t.opts))
	if err != nil {
		return err
	}
	old := t.Table
	if t.lengthReader == old {
		t.lengthReader = reopened
	}
	t.Table = reopened
	return old.Close()
}

// warnIfMatricesDiffer warns if two sources stack different columns into the same feature matrix, or stack them in a
// different order, because the user has listed them in that way or a transform receives them.
func (s *schema) warnIfMatricesDiffer() {
	firstTableWith := map[string]*sourceTable{} // the first table that has each matrix
	for _, t := range s.tables {
		for matrix := range t.fileTraits().Members {
			if firstTableWith[matrix] == nil {
				firstTableWith[matrix] = t
			}
			s.warnIfMatrixDiffers(matrix, firstTableWith[matrix], t)
		}
	}
}

// warnIfMatrixDiffers warns if tables a and b build the named feature matrix from different columns or in a different
// order. Different columns are accepted if the user listed them explicitly for both tables.
func (s *schema) warnIfMatrixDiffers(matrix string, a, b *sourceTable) {
	aMembers, bMembers := a.fileTraits().Members[matrix], b.fileTraits().Members[matrix]
	if slices.Equal(aMembers, bMembers) {
		return
	}
	bothListedByUser := len(a.opts.Matrices[matrix]) > 0 && len(b.opts.Matrices[matrix]) > 0
	if bothListedByUser && !equalIgnoringOrder(aMembers, bMembers) {
		return // the user has chosen different columns on purpose
	}
	s.set.warn(fmt.Sprintf("matrix %q has columns %s in source %d (%s), but %s in source %d (%s), "+
		"so the features do not line up; list the columns in the same order in Options.Matrices",
		matrix, printable.List(aMembers), a.index, a.name, printable.List(bMembers), b.index, b.name))
}

// equalIgnoringOrder reports whether a and b contain the same strings in any order.
func equalIgnoringOrder(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
