// Package retype gives columns the types that the user has asked for, in files of any format.
package retype

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Options say which columns change.
type Options struct {
	// Categories are the columns that become codes, each with the names that come first.
	Categories map[string][]string
	// Missing has the category of nulls, by column. Other nulls stay.
	Missing map[string]string
	// Floats are columns of numbers that become float64.
	Floats []string
}

// Any reports whether a column is changed.
func (r Options) Any() bool { return len(r.Categories)+len(r.Floats) > 0 }

// New returns a Retyper. categories replaces r.Categories, and has all names that the data has.
func New(r Options, categories map[string][]string) Retyper {
	r.Categories = categories
	t := Retyper{Options: r, Advice: "the data file has changed since its categories were collected",
		codes: map[string]map[string]int64{}}
	for column, names := range r.Categories {
		t.codes[column] = map[string]int64{}
		for code, name := range slices.Backward(names) {
			t.codes[column][name] = int64(code)
		}
	}
	return t
}

// names is Column.Names with the category for nulls.
func (r Options) names(c format.Column) ([]string, []bool, error) {
	names, null, err := c.Names()
	if missing, ok := r.Missing[c.Name]; ok {
		for i, is := range null {
			if is {
				names[i], null[i] = missing, false
			}
		}
	}
	return names, null, err
}

// Retyper changes the types of columns.
type Retyper struct {
	Options
	Advice string                      // ends the error for a new category
	codes  map[string]map[string]int64 // by column and name
}

// Part returns p with the new types.
func (t Retyper) Part(p format.Part) format.Part {
	read, typed := p.Read, p.Typed
	p.Columns = t.Columns(p.Columns)
	p.Read = func(ctx context.Context, write func([]format.Column) error) error {
		return read(ctx, func(columns []format.Column) error { return write(t.Columns(columns)) })
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part {
			columns = slices.Clone(columns)
			for i, c := range columns {
				if t.codes[c.Name] != nil {
					columns[i] = AsNames(c)
				}
			}
			return t.Part(typed(columns))
		}
	}
	return p
}

// AsNames returns the type that a column of categories has in its file.
func AsNames(c format.Column) format.Column {
	c.Kind = ipcfile.Text
	c.Type = batch.Uint8
	c.Shape = []int{-1}
	return c
}

// Columns returns a block with the new types. A column that can't have its type gets a Fault.
func (t Retyper) Columns(columns []format.Column) []format.Column {
	retyped := slices.Clone(columns) // nil stays nil
	for i, c := range columns {
		var err error
		if t.codes[c.Name] != nil && c.Fault == "" {
			c, err = t.encode(c)
		}
		if err == nil && (c.Kind == ipcfile.Number || c.Kind == ipcfile.Bool) && c.WithoutLooseUnit().Unit == 0 && slices.Contains(t.Floats, c.Name) {
			c.Kind, c.Unsure = ipcfile.Number, false
			to := c.Empty()
			to.Type = batch.Float64
			c, err = c.Convert(to)
		}
		if err != nil {
			c = format.Faulty(c.Name, c.Rows, err)
		}
		c.PassageEnds = columns[i].PassageEnds
		retyped[i] = c
	}
	return retyped
}

// encode returns the codes of a column.
func (t Retyper) encode(c format.Column) (format.Column, error) {
	names, null, err := t.names(c)
	codes, of := make([]int64, c.Rows), t.codes[c.Name]
	for i, name := range names {
		if code, ok := of[name]; !null[i] && !ok {
			return c, fmt.Errorf("column %q contains unknown category %q; %s", c.Name, name, t.Advice)
		} else if !null[i] {
			codes[i] = code
		}
	}
	return format.Column{Column: batch.Values(c.Name, codes), Kind: ipcfile.Number, Classes: t.Categories[c.Name], Null: null, Index: c.Index, Path: c.Path, Note: c.Note}, err
}
