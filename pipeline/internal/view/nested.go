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

// Formats flatten nested values in different ways. The chats of a Parquet file have the columns
// messages.role and messages.content, and those of a JSON file the one column messages. If the flat
// columns of the sources don't match, each source nests its own again. All then have one column of
// JSON, or of values under Options.Whole, in which each row has its own shape.

// flatField is a flat column of a nested one.
type flatField struct {
	column int      // in the table
	path   []string // below the nested column: see shards.Table.Paths
}

// nest makes one column of the flat columns that lie in the same top-level column as this one. It
// reports whether a table has changed.
func (r *Reader) nest(column string) (changed bool) {
	tables, top := r.typedTables(), topOf(r.typedTables(), column)
	fields := make([][]flatField, len(tables))
	classes := map[string][]string{}
	someNested := false
	for i, t := range tables {
		if fields[i] = t.fieldsOf(top); fields[i] == nil || t.nested[top] != nil {
			return false
		}
		for _, f := range fields[i] {
			c := t.Columns()[f.column]
			if c.Kind == "image" && !r.whole || conflict(classes[c.Name], c.Classes) {
				return false
			}
			if c.Classes != nil {
				classes[c.Name] = c.Classes
			}
			someNested = someNested || len(f.path) > 0 || isNested(c)
		}
	}
	for i, t := range tables {
		first := t.Columns()[fields[i][0].column]
		listsOfLists := isList(first) && first.Ragged() && len(first.Shape) > 1
		if someNested && (len(fields[i]) > 1 || first.Name != top || listsOfLists) {
			t.nested[top] = fields[i]
			changed = true
		}
	}
	return changed
}

func isNested(c shards.Column) bool { return c.Kind == "value" || c.Kind == "json" }

// conflict reports whether two columns both have classes, or both paths, and not the same.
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
	paths := t.Paths()
	var keys map[string][]string
	for i, c := range t.Columns() {
		path := paths[c.Name]
		switch {
		case c.Name == top:
			fields = append(fields, flatField{column: i})
		case path != nil && path[0] == top:
			fields = append(fields, flatField{i, path[1:]})
		case within(c.Name):
			if keys == nil {
				keys = t.keysOf(top)
			}
			if path = pathIn(keys, c.Name); path == nil {
				return nil
			}
			fields = append(fields, flatField{i, path[1:]})
		}
	}
	return fields
}

// keysOf returns the paths of a column of JSON objects, and of the keys in its first rows, by their
// flat names. A name alone doesn't tell, since a key may have dots. It is empty for other columns.
func (t *table) keysOf(top string) map[string][]string {
	keys := map[string][]string{}
	if t.openStream == nil {
		return keys
	}
	opts := t.opts
	opts.Columns, opts.Whole, opts.Nulls = []string{top}, true, true
	opts.Matrices, opts.Fill, opts.FillText, opts.Pad, opts.Types, opts.Categories = nil, nil, nil, nil, nil, nil
	opts.Alloc, opts.Unread, opts.Skipped, opts.Warn = nil, nil, nil, func(string) {}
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
	rows := make([]int, head.Len())
	for i := range rows {
		rows[i] = i
	}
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

// pathIn returns the path of a flat column among the result of keysOf, or nil. A key that only later
// rows have must lie in a known object.
func pathIn(keys map[string][]string, column string) []string {
	path := keys[column]
	if dot := strings.LastIndex(column, "."); path == nil && keys[column[:dot]] != nil {
		path = append(slices.Clone(keys[column[:dot]]), column[dot+1:])
	}
	if slices.Contains(path, "") { // it would stand for a list
		return nil
	}
	return path
}

// nestColumn returns a nested column of a batch of the table. flat has the batch's columns. If that fails,
// it also returns the row.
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
			return joined, k, fmt.Errorf("cannot rebuild nested column %q to match the other sources: %w; "+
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
	absent := true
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
		absent = false
		if err := joined.Set(f.path, cell); err != nil {
			return nil, err
		}
	}
	if absent {
		v.Absent()
	} else {
		v.Join(&joined)
	}
	return v, nil
}

// valueOf returns row k of a flat column. nulls is nil, or has the nulls of each row.
func (t *table) valueOf(c batch.Column, kind string, nulls []batch.Null, k int) (v value.Buffer) {
	_, filled := t.fillOf(c.Name)
	if _, named := t.opts.FillText[c.Name]; nulls == nil || filled || named || !nulls[k].Any() {
		v.Row(c, kind, k, nil)
	} else if nulls[k].Row {
		v.Null(kind)
	} else {
		v.Row(c, kind, k, func(first, n int) bool { return !slices.Contains(nulls[k].Values[first:first+n], false) })
	}
	return v
}
