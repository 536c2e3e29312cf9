package view

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// This file reconciles sources whose formats flatten nested values differently. For example, a chat dataset has
// the columns messages.role and messages.content in Parquet, but a single column messages in JSON. If the flat
// columns of the sources do not match, each source rebuilds the nested column from them. The result is a JSON
// column or, with Options.Whole, a column of encoded values.
//
// Throughout this file, top is the name of a top-level column, such as messages for the flat column messages.role.

// flatField is one flattened field of a nested column.
type flatField struct {
	column int      // the index of the flat column in the table
	path   []string // the path of the field within the nested column: see shards.Table.Paths
}

// nest finds the top-level column that contains the given column, and marks it to be rebuilt in each table that
// has flattened it. It reports whether any table has changed.
func (r *Reader) nest(column string) (changed bool) {
	tables := r.typedTables()
	top := topOf(tables, column)
	// First, check that every table can rebuild the column. Fields with class labels must also have the same class
	// names in all tables, or one label would have different meanings.
	fields := make([][]flatField, len(tables)) // by table
	classes := map[string][]string{}           // the class names seen so far, by flat column
	someNested := false                        // whether the column has a nested structure in any table
	for i, t := range tables {
		fields[i] = t.fieldsOf(top)
		alreadyMarked := t.nested[top] != nil
		if fields[i] == nil || alreadyMarked {
			return false
		}
		for _, f := range fields[i] {
			c := t.Columns()[f.column]
			isDecodedImage := c.Kind == "image" && !r.whole // images cannot be decoded inside JSON
			if isDecodedImage || conflict(classes[c.Name], c.Classes) {
				return false
			}
			if c.Classes != nil {
				classes[c.Name] = c.Classes
			}
			someNested = someNested || len(f.path) > 0 || isNested(c)
		}
	}
	if !someNested { // an ordinary column in every table, so there is nothing to rebuild
		return false
	}
	// Then mark it in the tables that store it flattened: as several columns, as one field such as "top.a",
	// or as a ragged array that stands for lists of lists.
	for i, t := range tables {
		first := t.Columns()[fields[i][0].column]
		listsOfLists := isList(first) && first.Ragged() && len(first.Shape) > 1
		if len(fields[i]) > 1 || first.Name != top || listsOfLists {
			t.nested[top] = fields[i]
			changed = true
		}
	}
	return changed
}

// isNested reports whether a column's cells can contain nested values.
func isNested(c shards.Column) bool { return c.Kind == "value" || c.Kind == "json" }

// conflict reports whether two lists, such as class names or field paths, are both non-nil and differ.
func conflict(a, b []string) bool { return a != nil && b != nil && !slices.Equal(a, b) }

// topOf returns the top-level column that a flat one may lie in.
func topOf(tables []*table, column string) string {
	for _, t := range tables {
		if path := t.Paths()[column]; path != nil {
			return path[0]
		}
	}
	top, _, _ := strings.Cut(column, ".")
	return top
}

// fieldsOf returns the flat columns of a top-level column, which may be that column itself. It
// returns nil if their paths are unknown, or if the user has asked for them by name.
func (t *table) fieldsOf(top string) (fields []flatField) {
	within := func(name string) bool { return strings.HasPrefix(name, top+".") }
	if slices.ContainsFunc(t.opts.Columns, within) {
		return nil
	}
	schemaPaths := t.Paths()
	var dataPaths map[string][]string // the paths found in the first rows, which are read only if necessary
	for i, c := range t.Columns() {
		path := schemaPaths[c.Name]
		switch {
		case c.Name == top:
			fields = append(fields, flatField{column: i})
		case path != nil && path[0] == top: // the file's schema provides the path
			fields = append(fields, flatField{i, path[1:]})
		case within(c.Name): // only the name suggests a field, so look for its path in the data
			if dataPaths == nil {
				dataPaths = t.keysOf(top)
			}
			path = pathIn(dataPaths, c.Name)
			if path == nil {
				return nil
			}
			fields = append(fields, flatField{i, path[1:]})
		}
	}
	return fields
}

// keysOf reads the first rows of a column of JSON objects, and maps each flat name, such as "a.b", to its path
// of keys. Splitting the name would not work, because a key may contain dots. For other columns, the map is
// empty.
func (t *table) keysOf(top string) map[string][]string {
	keys := map[string][]string{}
	if t.openStream == nil { // the table has no files
		return keys
	}
	// Reopen only this column as raw values, without conversions or callbacks.
	opts := t.opts
	opts.Columns = []string{top}
	opts.Whole = true
	opts.Nulls = true
	opts.Matrices, opts.Fill, opts.FillText, opts.Pad, opts.Types, opts.Categories = nil, nil, nil, nil, nil, nil
	opts.Alloc = nil
	opts.Unread = nil
	opts.Skipped = nil
	opts.Warn = func(string) {}
	opts.MaxLength, opts.Checksums = 0, false
	files, err := t.openStream(t.path, opts)
	if err != nil {
		return keys
	}
	defer files.Close()
	head := files.Head()
	if columnIndex(head.Columns(), top) < 0 {
		return keys
	}
	rows := rowRange(0, head.Len())
	b, err := head.Read(opts.Context, batch.Step{Samples: rows})
	if err != nil {
		return keys
	}
	defer b.Release()
	keys[top] = []string{top}
	objects := b.Column(top)
	for k := range rows {
		value.Keys(objects.Row(k).Data, []string{top}, func(path []string) {
			keys[strings.Join(path, ".")] = slices.Clone(path)
		})
	}
	return keys
}

// pathIn looks up the path of a flat column in keys, which comes from keysOf. For a key that was not in the
// first rows, it uses the path of the parent object. It returns nil if the path is unknown.
func pathIn(keys map[string][]string, column string) []string {
	path := keys[column]
	if path == nil {
		dot := strings.LastIndex(column, ".")
		parent, key := column[:dot], column[dot+1:]
		if keys[parent] != nil {
			path = append(slices.Clone(keys[parent]), key)
		}
	}
	if slices.Contains(path, "") { // an empty key is ambiguous, because "" in a path denotes a list
		return nil
	}
	return path
}

// nestColumn rebuilds the nested column top from the flat columns of a batch. On failure, row is the offending
// row.
func (t *table) nestColumn(top string, flat []batch.Column, nulls map[string][]batch.Null, whole bool) (_ batch.Column, row int, err error) {
	joined := batch.Column{Field: encodedField(top), Rows: flat[0].Rows, Offsets: []int32{0}}
	for k := range joined.Rows {
		v, err := t.nestRow(t.nested[top], flat, nulls, k, whole)
		if err == nil && whole {
			joined.Data = append(joined.Data, v...)
		} else if err == nil {
			joined.Data, err = value.AppendJSON(joined.Data, v)
		}
		if err != nil {
			return joined, k, fmt.Errorf("cannot rebuild nested column %q from its fields while combining datasets: %w; "+
				"if truncation or fill values are set for its fields, remove those options", top, err)
		}
		if len(joined.Data) > math.MaxInt32 {
			return joined, k, fmt.Errorf("column %q exceeds 2 GiB in a single batch; reduce the batch size", top)
		}
		joined.Offsets = append(joined.Offsets, int32(len(joined.Data)))
	}
	return joined, 0, nil
}

// nestRow returns the nested value in row k.
func (t *table) nestRow(fields []flatField, flat []batch.Column, nulls map[string][]batch.Null, k int, whole bool) (v value.Buffer, err error) {
	var joined value.Joined
	allAbsent := true
	for _, f := range fields {
		var cell value.Buffer
		if c := flat[f.column]; whole {
			cell = c.Row(k).Data
		} else {
			cell = t.valueOf(c, t.Columns()[f.column].Kind, nulls[c.Name], k)
		}
		if value.IsAbsent(cell) {
			continue
		}
		allAbsent = false
		if err := joined.Set(f.path, cell); err != nil {
			return nil, err
		}
	}
	if allAbsent {
		v.Absent()
	} else {
		v.Join(&joined)
	}
	return v, nil
}

// valueOf returns row k of a flat column. nulls is nil, or has the nulls of each row.
func (t *table) valueOf(c batch.Column, kind string, nulls []batch.Null, k int) (v value.Buffer) {
	_, filled := t.fillOf(c.Name)
	_, textFilled := t.opts.FillText[c.Name]
	if nulls == nil || filled || textFilled { // there are no nulls, or a fill value has replaced them
		v.Row(c, kind, k, nil)
		return v
	}
	switch {
	case !nulls[k].Any():
		v.Row(c, kind, k, nil)
	case nulls[k].Row: // the whole row is null
		v.Null(kind)
	default: // some of the row's values are null
		allNull := func(first, n int) bool { return !slices.Contains(nulls[k].Values[first:first+n], false) }
		v.Row(c, kind, k, allNull)
	}
	return v
}
