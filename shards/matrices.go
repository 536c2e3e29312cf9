package shards

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// checkOrder warns if a model may have been trained on another order of the matrix whose columns aren't named.
// types are the decoded columns. They are stored in the order that earlier releases gave: see format.Key.
func (t *Table) checkOrder(path string, types []format.Column, opts Options) {
	name := opts.reading().MatrixOfOthers()
	members := t.traits.Members[name]
	if members == nil {
		return
	}
	warn := func(other string, order []string) {
		const text = "%s: the matrix %q has its columns in the order %s, unlike %s: for a model that was trained on that, give it the columns %s in Options.Matrices; otherwise give it the first list"
		opts.Warn(fmt.Sprintf(text, redact.Path(path), name, printable.List(members), other, printable.List(order)))
	}
	var stored []string
	for _, c := range types {
		stored = append(stored, c.Name)
	}
	if old := otherOrder(members, stored); old != nil {
		t.version += "-keys" // so that an unfinished write doesn't go on in another order
		warn("this data up to shardfeed v0.5.0", old)
	}
	if trained := otherOrder(members, trainingColumns(path, opts)); trained != nil {
		warn("the training split", trained)
	}
}

// otherOrder returns the members of a matrix in the order of some columns. It returns nil if that is their own order,
// or if one is missing.
func otherOrder(members, columns []string) []string {
	sorted := slices.Sorted(slices.Values(members))
	other := slices.DeleteFunc(columns, func(name string) bool {
		_, isMember := slices.BinarySearch(sorted, name)
		return !isMember
	})
	if len(other) != len(members) || slices.Equal(other, members) {
		return nil
	}
	return other
}

// trainingColumns returns the columns in the first rows of the training split, if path or Options.Split names another split.
func trainingColumns(path string, opts Options) (names []string) {
	paths, train, _ := trainingSplit(path, opts)
	train.Types = nil
	train.Categories = nil
	train.Whole = false
	for _, other := range paths {
		stream, err := OpenStream(other, train)
		if err != nil { // its own reader reports that
			continue
		}
		defer stream.Close()
		for _, c := range stream.head.columns {
			names = append(names, c.Name)
		}
		break
	}
	return names
}

// membersOf returns traits.Traits.Members.
func membersOf(rows mapped.Reader) map[string][]string {
	members := map[string][]string{}
	for _, c := range rows.Columns() {
		if c.Members != nil {
			members[c.Name] = c.Members
		}
	}
	return members
}
