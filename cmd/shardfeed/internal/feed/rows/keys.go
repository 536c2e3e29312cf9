package rows

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards"
)

// key is a key of a row: one column, or a struct whose fields are stored as columns.
type key struct {
	name    string
	columns []int
	paths   [][]string // of the fields below the key, or nil for one column
}

// keysOf returns the keys of a row. paths are those of shards.Table.
func keysOf(columns []shards.Column, paths map[string][]string) (keys []key) {
	taken, structs := map[string]bool{}, map[string]int{}
	for _, c := range columns {
		taken[c.Name] = true
	}
	for i, c := range columns {
		path := paths[c.Name]
		if path == nil || taken[path[0]] {
			keys = append(keys, key{name: c.Name, columns: []int{i}})
			continue
		}
		if _, ok := structs[path[0]]; !ok {
			structs[path[0]], keys = len(keys), append(keys, key{name: path[0]})
		}
		k := &keys[structs[path[0]]]
		k.columns, k.paths = append(k.columns, i), append(k.paths, path[1:])
	}
	return keys
}

// key adds a key and its value in the current row. A struct is sent as a list of its fields, which
// _feed/rows.py nests. Columns that the row's file lacks are left out, since Python code would take None for a value.
func (e *encoder) key(k key) error {
	if !slices.ContainsFunc(k.columns, e.has) {
		return nil
	}
	e.text(k.name)
	if k.paths == nil {
		if t := e.listType(k); t != 0 {
			e.object("list")
			e.text(t.String())
			defer e.endObject()
		}
		return e.column(k.columns[0], e.changes)
	}
	e.object("struct")
	for i, path := range k.paths {
		if !e.has(k.columns[i]) {
			continue
		}
		e.op(opMark)
		for _, name := range path {
			e.text(name)
		}
		if err := e.column(k.columns[i], e.changesAt(path)); err != nil {
			return err
		}
		e.op(opTuple)
	}
	e.endObject()
	return nil
}

// has reports whether the file of the current row has column i.
func (e *encoder) has(i int) bool { return !value.IsAbsent(e.columns[i].Row(e.k).Data) }

// listType returns the type of a list of numbers in the current row, if e.Keep asks for it and Python
// has none like it. Otherwise it returns 0.
func (e *encoder) listType(k key) batch.Type {
	if e.Keep == "" || e.Keep == KeepSource || e.Keep == KeepFiles {
		return 0
	}
	i := k.columns[0]
	if _, isMask := e.cfg.Images.Columns[k.name]; isMask {
		return 0
	}
	tag, body, _, _ := value.Next(e.columns[i].Row(e.k).Data) // a malformed value has no tag
	if e.Keep == KeepFloats && (tag != value.Fixed || e.Columns()[i].Kind != "value") {
		return 0
	}
	for tag == value.Fixed || tag == value.List {
		tag, body, _, _ = value.Next(body)
	}
	if tag != value.Numbers || len(body) == 0 {
		return 0
	}
	switch t := batch.Type(body[0]); t {
	case batch.Float16, batch.Float32:
		return t
	case batch.Int8, batch.Int16, batch.Int32, batch.Uint8, batch.Uint16, batch.Uint32, batch.Uint64:
		if e.Keep == KeepAll {
			return t
		}
	}
	return 0
}

// changesAt returns the changes for the flat column of a field. Lists of structs keep their length.
func (r *Reader) changesAt(path []string) value.Changes {
	changes := r.changes
	if slices.Contains(path, "") {
		changes.MaxLength = 0
	}
	return changes
}

func (e *encoder) column(i int, changes value.Changes) (err error) {
	c := &e.columns[i]
	v, at := c.Row(e.k).Data, valuePath{name: c.Name}
	if changes.Any() {
		e.changed = e.changed[:0]
		changes.Apply(&e.changed, v, c.Name)
		v = e.changed
	}
	if len(e.decoders) > 0 {
		err = e.withImages(v, at)
	} else {
		_, err = e.value(v, at)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", e.where(c.Name), err)
	}
	return nil
}
