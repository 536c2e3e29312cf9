package scan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/once"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// columns describes the columns that all windows of a stream have, and fits later blocks to them.
// The head decides them.
type columns struct {
	types    []format.Column // of those that are read
	required []bool          // for each: whether all rows of the head have it
	numbers  map[string]int  // the index in types
	all      []string        // the names, with those that aren't read
	first    string          // the file of the head
	surveyed []format.Column // all columns of that file; nil with Config.Known

	wanted  format.Wanted
	reading mapped.Options
	whole   bool        // Options.Whole: windows may have other types than the head
	exact   bool        // see Config.Exact
	mixes   bool        // whether the values of a column may have any types, as in JSON
	omits   atomic.Bool // see Stream.OmitOddColumns
	needed  sync.Map    // has the names from Stream.Need
	warn    func(string)
	leftOut once.Keys // the names of the columns that have had a warning
	lacking once.Keys // the same for those that a file lacks

	warnOfUnrelated sync.Once
}

// isUnrelated reports whether the first block of a file seems to belong to another table than the head.
// It warns once.
func (h *columns) isUnrelated(b block) bool {
	if b.row > 0 || b.path == h.first || b.folder {
		return false
	}
	var schemas decode.Schemas
	schemas.Add(h.first, h.surveyed)
	schemas.Add(b.path, b.columns)
	warning := schemas.Warning()
	if warning != "" {
		h.warnOfUnrelated.Do(func() { h.warn(warning) })
	}
	return warning != ""
}

// choose returns the columns of a block in the order of the head. It checks that the file has them.
func (h *columns) choose(b *block) ([]format.Column, error) {
	mayDiffer := !h.isUnrelated(*b) && h.mayDiffer()
	chosen := make([]format.Column, len(h.types))
	has := make([]bool, len(h.types))
	for _, c := range b.columns {
		i, known := h.numbers[c.Name]
		if !known {
			if err := h.checkNew(c, *b, mayDiffer); err != nil {
				return nil, err
			}
			continue
		}
		if c.Fault != "" {
			if !mayDiffer || !h.omitsOdd() {
				return nil, faultIn(c, b.path)
			}
			c = format.Faulty(c.Name, b.rows(), faultIn(c, b.path))
		}
		if c.Note != "" {
			h.warn(b.path + ": " + c.Note)
		}
		chosen[i], has[i] = c, true
	}
	nulls := format.Skipped(b.rows())
	for i, t := range h.types {
		if has[i] {
			continue
		}
		chosen[i] = nulls(t.Name)
		if !h.required[i] || slices.Contains(b.opening, t.Name) {
			continue
		}
		lacks := fault.Optionf("shards: file %s is missing column %q, which is present in %s; "+
			"list only the columns common to all files in Options.Columns, "+
			"or make the column optional by specifying its type in Options.Types", b.path, t.Name, h.first)
		switch {
		case mayDiffer && h.omitsOdd():
			chosen[i].Fault = lacks.Error()
		case b.row == 0 && (!mayDiffer || !h.reading.Nulls):
			return nil, lacks
		case mayDiffer && h.reading.Nulls:
			b.lacks = append(b.lacks, t.Name)
			h.warnOfLack(b.path, t.Name)
		}
	}
	return chosen, nil
}

// faultIn returns the error for a column that can't be read.
func faultIn(c format.Column, path string) error {
	text := c.Fault
	if !strings.Contains(text, path) {
		text = path + ": " + text
	}
	return errors.New("shards: " + text)
}

// splitAdvice is for lists of numbers, which Options.Types can't declare.
const splitAdvice = "open the files with and without this column as separate streams, and mix the streams"

// checkNew handles a column that the head doesn't have. If files may differ, it leaves the column
// out with a warning, since an unused column must not end a long run. With Options.Whole, it does
// the same for a key of JSON that only some rows have. Otherwise it fails.
func (h *columns) checkNew(c format.Column, b block, mayDiffer bool) error {
	isKey := h.exact && c.Name != "" // the rows of a table have it, even if it is always null
	if !h.wanted.Has(c.Name) || c.Kind == "" && c.Fault == "" && !isKey {
		return nil
	}
	if _, isNeeded := h.needed.Load(c.Name); isNeeded {
		return fault.Optionf("shards: %s: cannot stream column %q because it is missing from the first rows of %s; "+splitAdvice, b.path, c.Name, h.first)
	}
	if mayDiffer || h.whole && h.mixes && !h.exact && (b.row > 0 || slices.Contains(c.Null, true)) {
		h.leftOut.Do(c.Name, func() {
			advice := fmt.Sprintf("specify the column type in Options.Types (%s)", h.typeNames())
			if slices.Contains(h.reading.Optional, c.Name) {
				advice = splitAdvice
			}
			h.warn(fmt.Sprintf("%s: column %q is ignored because it is missing from the first rows of the stream; "+
				"to read it, %s; to silence this warning, list the other columns in Options.Columns", b.path, c.Name, advice))
		})
		return nil
	}
	return fault.Optionf("shards: file %s has an unexpected column %q, which is missing from the first rows of %s; "+
		"to read it, specify its type (%s) in Options.Types; to skip it, list the other columns in Options.Columns",
		b.path, c.Name, h.first, h.typeNames())
}

// conform returns the rows of the chosen columns from b.from to end-1, converted to the types of
// the head. With Options.Whole it only checks the types, and unify converts them once the window is
// complete.
func (h *columns) conform(chosen []format.Column, b block, end int) ([]format.Column, error) {
	rows := make([]format.Column, len(chosen))
	for i := range chosen {
		c, to := sliceRows(chosen[i], b.from, end), h.types[i]
		ok := true
		switch {
		case c.Fault != "": // the window omits it
		case decode.SameType(&c, &to) && slices.Equal(c.Classes, to.Classes) && h.whole:
		case h.exact && c.Kind != "":
			if c, ok = convertExactly(c, to); !ok {
				return nil, h.widens(chosen[i], to, b)
			}
		case h.whole && to.Kind == "":
		case h.whole && c.Kind != "":
			_, err := format.Merge(to, c)
			ok = err == nil || h.mixes || h.mayDiffer() && tellsItsType(c) && tellsItsType(to)
		default:
			c, ok = convert(c, decode.StoredType(to))
		}
		if !ok {
			err := h.mismatch(chosen[i], to, b)
			if !h.omitsOdd() {
				return nil, err
			}
			c = format.Faulty(to.Name, end-b.from, err)
		}
		if c.Fault != "" {
			why := c.Fault
			c = c.As(decode.StoredType(to))
			c.Fault = why
		}
		rows[i] = c
	}
	return rows, nil
}

// convert returns a column with another type. It reports whether all values have stayed the same.
func convert(c, to format.Column) (format.Column, bool) {
	if c.Kind == "" {
		return c.As(to), true
	}
	both, err := format.Merge(to, c)
	if err != nil || both.Kind != to.Kind || !slices.Equal(both.Shape, to.Shape) {
		return c, false
	}
	if c.Kind == ipcfile.Number && to.Kind == ipcfile.Number && !c.FitsExactly(to.Type) {
		return c, false
	}
	c, err = c.Convert(to)
	return c, err == nil
}

// mismatch returns the error for a column whose values don't have the type of the head.
func (h *columns) mismatch(c, to format.Column, b block) error {
	switch {
	case c.Kind == to.Kind && !slices.Equal(c.Classes, to.Classes):
		return fault.Optionf("shards: %s: column %q has classes %q in this file, but %q in %s; "+
			"list all class names for the column in Options.Categories", b.path, c.Name, c.Classes, to.Classes, h.first)
	case to.Kind == "" || c.Kind == ipcfile.Number && to.Kind == ipcfile.Number && len(c.Shape)+len(to.Shape) == 0 && c.Unit+to.Unit == 0:
		return fault.Optionf("shards: %s: column %q has type %v, but was %v in the first rows of %s; "+
			"use Options.Types to specify a type that can represent all values of the column", b.path, c.Name, c, to, h.first)
	}
	return fault.Optionf("shards: %s: column %q has type %v, but was %v in the first rows of %s; "+
		"convert the column to a single type, or exclude it with Options.Columns (%s)", b.path, c.Name, c, to, h.first, useIndex)
}

// unify gives all runs of a window the same types, and returns them.
func (h *columns) unify(runs []run) []format.Column {
	types := make([]format.Column, len(h.types))
	for i, t := range h.types {
		types[i] = decode.StoredType(t)
		if h.whole {
			types[i] = unifyWhole(t, runs, i)
		}
	}
	return types
}

// unifyWhole gives column i of all runs a type that holds their values, and those of the head.
func unifyWhole(head format.Column, runs []run, i int) format.Column {
	to, err := head, error(nil)
	for k := 0; k < len(runs) && err == nil; k++ {
		if c := &runs[k].columns[i]; !decode.SameType(c, &to) {
			to, err = format.Merge(to, *c)
		}
	}
	to = decode.StoredType(to)
	to.Index, to.Path = head.Index, head.Path
	converted := make([]format.Column, len(runs))
	ok := err == nil
	for k := 0; k < len(runs) && ok; k++ {
		converted[k], ok = convert(runs[k].columns[i], to)
	}
	if !ok { // each value tells its own type
		to = format.BytesColumn(head.Name, ipcfile.Value)
		to.Index, to.Path = head.Index, head.Path
	}
	for k := range runs {
		if !ok {
			converted[k] = runs[k].columns[i].As(to)
		}
		runs[k].columns[i] = converted[k]
	}
	return to
}

// nameAll lets the errors about a window name the columns that it omits.
func (h *columns) nameAll(window *ipcfile.File) error {
	window.AllNames = func() []string { return h.all }
	return nil
}
