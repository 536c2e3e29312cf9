package shards

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// checkMatrix warns if a feature matrix with automatically selected columns may not match a trained model. It
// compares the columns with the training split's columns. It also compares their order with types, which lists the
// decoded columns in the order that earlier releases used (see format.Key).
func (t *Table) checkMatrix(path string, types []format.Column, opts Options) {
	name := opts.readOptions().CatchAllMatrix()
	members := t.traits.Members[name]
	if members == nil {
		return
	}
	warn := func(other string, order []string) {
		const text = "%s: matrix %q has the column order %s, which differs from %s; " +
			"to use a model that was trained with the order %s, specify that order in Options.Matrices"
		opts.Warn(fmt.Sprintf(text, redact.Path(path), name, printable.List(members), other, printable.List(order)))
	}
	var stored []string
	for _, c := range types {
		stored = append(stored, c.Name)
	}
	if old := reorderLike(members, stored); old != nil {
		t.version += "-keys" // prevents an unfinished write from resuming with a different column order
		warn("the column order in shardfeed v0.5.0 and earlier", old)
	}
	trained, found := trainingMatrixColumns(path, name, opts)
	if !found {
		return
	}
	if extra := namesNotIn(members, trained); len(extra) > 0 {
		opts.Warn(extraColumnsWarning(path, name, extra, namesNotIn(trained, members)))
	} else if order := reorderLike(members, trained); order != nil {
		warn("the column order of the training split", order)
	}
}

// extraColumnsWarning returns the warning for a feature matrix that has columns which the training split lacks.
// Missing columns alone cause no warning: they are usually labels, and otherwise the model rejects the narrower
// matrix.
func extraColumnsWarning(path, matrix string, extra, missing []string) string {
	difference := fmt.Sprintf("has the columns %s, which are not in the first rows of the training split", abbreviateList(extra))
	if len(missing) > 0 {
		difference += fmt.Sprintf(", and is missing the training columns %s", abbreviateList(missing))
	}
	const text = "%s: matrix %q %s, so its features may differ from those used in training; " +
		"use the same columns in both splits, and list them in Options.Matrices"
	return fmt.Sprintf(text, redact.Path(path), matrix, difference)
}

// abbreviateList formats up to ten names, followed by "and N more" if the list is longer.
func abbreviateList(names []string) string {
	const maxNames = 10
	if len(names) <= maxNames {
		return printable.List(names)
	}
	return fmt.Sprintf("%s and %d more", printable.List(names[:maxNames]), len(names)-maxNames)
}

// namesNotIn returns the elements of names that are not in exclude.
func namesNotIn(names, exclude []string) []string {
	sorted := slices.Sorted(slices.Values(exclude))
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, found := slices.BinarySearch(sorted, name)
		return found
	})
}

// reorderLike returns members in the order in which they appear in columns. It returns nil if members is already in
// that order, or if columns lacks a member. It overwrites columns.
func reorderLike(members, columns []string) []string {
	sorted := slices.Sorted(slices.Values(members))
	reordered := slices.DeleteFunc(columns, func(name string) bool {
		_, isMember := slices.BinarySearch(sorted, name)
		return !isMember
	})
	if len(reordered) != len(members) || slices.Equal(reordered, members) {
		return nil
	}
	return reordered
}

// trainingMatrixColumns returns the columns that the named matrix would contain in the training split, based on that
// split's first rows. found is true only if path or opts.Split selects a non-training split and the training split
// can be read.
func trainingMatrixColumns(path, matrix string, opts Options) (members []string, found bool) {
	paths, train, _ := trainingSplit(path, opts)
	train.Types = nil
	train.Categories = nil
	train.Whole = false
	for _, other := range paths {
		stream, err := OpenStream(other, train)
		if err != nil { // invalid data is reported when the training split itself is read
			fault.WarnIfUnchecked(opts.Warn, "the columns of the training split", err)
			continue
		}
		defer stream.Close()
		var names []string
		for _, c := range stream.head.columns {
			names = append(names, c.Name)
		}
		_, matrices, err := opts.readOptions().Names(nil, func() ([]string, error) { return names, nil })
		return matrices[matrix], err == nil
	}
	return nil, false
}

// setColumnTraits records in t.traits which columns make up each matrix, and which columns contain booleans.
func (t *Table) setColumnTraits(rows mapped.Reader) {
	t.traits.Members = map[string][]string{}
	for _, c := range rows.Columns() {
		if c.Members != nil {
			t.traits.Members[c.Name] = c.Members
		}
		if c.Kind == "bool" || c.HasBoolMember {
			t.traits.Booleans = append(t.traits.Booleans, c.Name)
		}
	}
}
