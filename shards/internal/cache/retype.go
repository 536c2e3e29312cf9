package cache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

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

const maxCategories = 200_000 // in a column

// retype returns the parts with the new types. It reads all rows to find the categories, unless
// about.json has them.
func (d *dataset) retype(ctx context.Context, parts []format.Part, r Retype) (_ []format.Part, err error) {
	if d.about.Categories == nil && len(r.Categories) > 0 {
		if d.about.Categories, err = d.findCategories(ctx, parts, r); err != nil {
			return nil, err
		}
	}
	r.Categories = d.about.Categories
	t := retyper{r, map[string]map[string]int64{}}
	for column, names := range r.Categories {
		t.codes[column] = map[string]int64{}
		for code, name := range slices.Backward(names) {
			t.codes[column][name] = int64(code)
		}
	}
	for i, p := range parts {
		parts[i] = t.part(p)
	}
	return parts, nil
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

// findCategories returns the names of the categories in each column.
func (d *dataset) findCategories(ctx context.Context, parts []format.Part, r Retype) (map[string][]string, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var mu sync.Mutex
	found, all := map[string]map[string]bool{}, maps.Clone(r.Categories)
	stored := map[string]int{} // the first part that has the column, which may name its classes
	err := d.surveyAll(ctx, parts, func(part int, columns []format.Column) {
		for _, c := range columns {
			if _, ok := r.Categories[c.Name]; !ok {
				continue
			}
			names, null, err := r.names(c)
			mu.Lock()
			if found[c.Name] == nil {
				found[c.Name], stored[c.Name] = map[string]bool{}, part
			}
			if part <= stored[c.Name] && len(r.Categories[c.Name]) == 0 {
				all[c.Name], stored[c.Name] = c.Classes, part
			}
			for i, name := range names {
				if !null[i] {
					found[c.Name][name] = true
				}
			}
			if len(found[c.Name]) > maxCategories {
				err = fmt.Errorf("column %q has more than %d categories: read it as it is (Options.Types)", c.Name, maxCategories)
			}
			if mu.Unlock(); err != nil {
				cancel(fmt.Errorf("%s: %w", d.path, err))
			}
		}
	})
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, err
	}
	for column, known := range all {
		if found[column] == nil {
			format.Warn(ctx, fmt.Sprintf("Options.Types has no effect: there is no column %q", column))
		}
		for _, name := range known {
			delete(found[column], name)
		}
		others := slices.Collect(maps.Keys(found[column]))
		format.SortNames(others)
		if all[column] = slices.Concat(known, others); len(r.Categories[column]) > 0 && len(others) > 0 {
			format.Warn(ctx, fmt.Sprintf("%s: column %q has categories that the training split or the given names lack, such as %q: they get the codes from %d on", d.path, column, others[:min(len(others), 5)], len(known)))
		}
	}
	return all, nil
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
				if t.codes[c.Name] != nil { // the file has their names
					columns[i].Kind, columns[i].Type, columns[i].Shape = ipcfile.Text, batch.Uint8, []int{-1}
				}
			}
			return t.part(typed(columns))
		}
	}
	return p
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
