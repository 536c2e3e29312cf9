package cache

import (
	"context"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Retype changes the types of some columns, in files of any format.
type Retype struct {
	// Categories are the columns that become codes, each with the names that come first.
	Categories map[string][]string
	// Missing has the category of nulls, by column. Other nulls stay.
	Missing map[string]string
	// Floats are columns of numbers that become float64.
	Floats []string
}

// Any reports whether a column is changed.
func (r Retype) Any() bool { return len(r.Categories)+len(r.Floats) > 0 }

// newRetyper returns the retyper for all names of the categories.
func newRetyper(r Retype, categories map[string][]string) retyper {
	r.Categories = categories
	t := retyper{r, map[string]map[string]int64{}}
	for column, names := range r.Categories {
		t.codes[column] = map[string]int64{}
		for code, name := range slices.Backward(names) {
			t.codes[column][name] = int64(code)
		}
	}
	return t
}

// names is Column.Names with the category for nulls.
func (r Retype) names(c format.Column) ([]string, []bool, error) {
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

// retyper applies a Retype that has all categories.
type retyper struct {
	Retype
	codes map[string]map[string]int64 // by column and name
}

func (t retyper) part(p format.Part) format.Part {
	read, typed := p.Read, p.Typed
	p.Columns = t.columns(p.Columns)
	p.Read = func(ctx context.Context, write func([]format.Column) error) error {
		return read(ctx, func(columns []format.Column) error { return write(t.columns(columns)) })
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part {
			columns = slices.Clone(columns)
			for i, c := range columns {
				if t.codes[c.Name] != nil {
					columns[i] = asNames(c)
				}
			}
			return t.part(typed(columns))
		}
	}
	return p
}

// asNames returns the type that a column of categories has in its file.
func asNames(c format.Column) format.Column {
	c.Kind, c.Type, c.Shape = ipcfile.Text, batch.Uint8, []int{-1}
	return c
}

func (t retyper) columns(columns []format.Column) []format.Column {
	columns = slices.Clone(columns)
	for i, c := range columns {
		var err error
		if t.codes[c.Name] != nil && c.Fault == "" {
			c, err = t.encode(c)
		}
		if err == nil && (c.Kind == ipcfile.Number || c.Kind == ipcfile.Bool) && c.Unit == 0 && slices.Contains(t.Floats, c.Name) {
			c.Kind, c.Unsure = ipcfile.Number, false
			to := c.Empty()
			to.Type = batch.Float64
			c, err = c.Convert(to)
		}
		if columns[i] = c; err != nil {
			columns[i] = format.Faulty(c.Name, c.Rows, err)
		}
	}
	return columns
}

// encode returns the codes of a column.
func (t retyper) encode(c format.Column) (format.Column, error) {
	names, null, err := t.names(c)
	codes, of := make([]int64, c.Rows), t.codes[c.Name]
	for i, name := range names {
		if code, ok := of[name]; !null[i] && !ok {
			return c, fmt.Errorf("column %q has the new category %q: its file was changed", c.Name, name)
		} else if !null[i] {
			codes[i] = code
		}
	}
	return format.Column{Column: batch.Values(c.Name, codes), Kind: ipcfile.Number, Classes: t.Categories[c.Name], Null: null, Index: c.Index, Path: c.Path, Note: c.Note}, err
}
