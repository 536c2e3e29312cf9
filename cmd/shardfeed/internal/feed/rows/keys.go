package rows

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/value"
)

// rowKey maps a key of a row's Python dict to the columns that store its value: either a single column, or one column
// per field of a flattened struct.
type rowKey struct {
	name    string
	columns []int
	paths   [][]string // each column's field path within the struct; nil if the value is not a flattened struct
}

// groupColumnsByKey returns the keys of a row's dict, grouping the columns of each flattened struct under one key.
// paths maps column names to field paths, as returned by storage.Table.Paths.
func groupColumnsByKey(columns []storage.Column, paths map[string][]string) (keys []rowKey) {
	taken, structs := map[string]bool{}, map[string]int{}
	for _, c := range columns {
		taken[c.Name] = true
	}
	for i, c := range columns {
		path := paths[c.Name]
		if path == nil || taken[path[0]] {
			keys = append(keys, rowKey{name: c.Name, columns: []int{i}})
			continue
		}
		if _, ok := structs[path[0]]; !ok {
			structs[path[0]], keys = len(keys), append(keys, rowKey{name: path[0]})
		}
		k := &keys[structs[path[0]]]
		k.columns, k.paths = append(k.columns, i), append(k.paths, path[1:])
	}
	return keys
}

// writeEntry encodes the dict entry for key k in the current row. A struct is sent as a flat list of fields, which
// _feed/rows.py reassembles. Columns that are absent from the row's file are omitted, because Python code would
// mistake None for a stored value.
func (e *encoder) writeEntry(k rowKey) error {
	if !slices.ContainsFunc(k.columns, e.hasColumn) {
		return nil
	}
	e.writeString(k.name)
	return e.writeEntryValue(k)
}

// writeEntryValue encodes the value for key k in the current row.
func (e *encoder) writeEntryValue(k rowKey) error {
	if k.paths == nil {
		if t := e.listElementType(k); t != 0 {
			e.beginObject("list")
			e.writeString(t.String())
			defer e.endObject()
		}
		return e.writeColumnValue(k.columns[0], e.changes)
	}
	e.beginObject("struct")
	for i, path := range k.paths {
		if !e.hasColumn(k.columns[i]) {
			continue
		}
		e.writeOp(opMark)
		for _, name := range path {
			e.writeString(name)
		}
		if err := e.writeColumnValue(k.columns[i], e.changesForField(path)); err != nil {
			return err
		}
		e.writeOp(opTuple)
	}
	e.endObject()
	return nil
}

// hasColumn reports whether column i is present in the file that the current row came from.
func (e *encoder) hasColumn(i int) bool { return !value.IsAbsent(e.columns[i].Row(e.rowIndex).Data) }

// listElementType returns the element type of the numeric list stored under k in the current row. It returns 0 if the
// value is not a numeric list, if e.Keep does not require preserving the type, or if Python's built-in types already
// imply it.
func (e *encoder) listElementType(k rowKey) batch.Type {
	if e.Keep != KeepFloats {
		return 0
	}
	i := k.columns[0]
	if _, isMask := e.cfg.Images.Columns[k.name]; isMask {
		return 0
	}
	tag, body, _, _ := value.Next(e.columns[i].Row(e.rowIndex).Data) // a malformed value has no tag
	if tag != value.Fixed || !e.isLate(i) && e.Columns()[i].Kind != "value" {
		return 0
	}
	for tag == value.Fixed || tag == value.List {
		tag, body, _, _ = value.Next(body)
	}
	if tag != value.Numbers || len(body) == 0 {
		return 0
	}
	if t := batch.Type(body[0]); t == batch.Float16 || t == batch.Float32 {
		return t
	}
	return 0
}

// changesForField returns the null filling and truncation settings for the flattened struct field at path. Fields
// inside a list of structs are never truncated.
func (r *Reader) changesForField(path []string) value.Changes {
	changes := r.changes
	if slices.Contains(path, "") {
		changes.MaxLength = 0
	}
	return changes
}

func (e *encoder) writeColumnValue(i int, changes value.Changes) (err error) {
	c := &e.columns[i]
	v, at := c.Row(e.rowIndex).Data, valuePath{column: c.Name}
	if changes.Any() {
		e.scratch = e.scratch[:0]
		changes.Apply(&e.scratch, v, c.Name)
		v = e.scratch
	}
	if len(e.decoders) > 0 {
		err = e.writeImageOrValue(v, at)
	} else {
		_, err = e.writeValue(v, at)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", e.describeLocation(c.Name), err)
	}
	return nil
}
