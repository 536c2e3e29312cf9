package arrow

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// key is a key of the rows that our shards store in columns with a value.Meaning.
type key struct {
	name    string
	members []member // in the order of the schema
}

// member is a top-level field that has some of a key's value.
type member struct {
	arrow.Field
	index   int // in the schema
	meaning value.Meaning
	encoder *encoder
}

// keysOf returns the keys that stay whole, by the indices of their members.
func keysOf(f *ipcfile.File, schema *arrow.Schema, w ipcfile.Whole, imageNames bool) (map[int]*key, error) {
	meanings := f.Meanings()
	owners := map[string]string{} // the key of each column
	for name, m := range meanings {
		if m.Bool || m.List || m.JSON || m.Tagged || m.Typed {
			owners[name] = name
		}
	}
	for _, name := range slices.Sorted(maps.Keys(meanings)) {
		isReplaced := func(column string) bool { return !meanings[column].Member }
		if m := meanings[name]; m.Exact && !slices.ContainsFunc(m.Columns, isReplaced) {
			owners[name] = m.Key
			for _, column := range m.Columns {
				owners[column] = m.Key
			}
		}
	}
	keys, byName := map[int]*key{}, map[string]*key{}
	for i, field := range schema.Fields() {
		name, ok := owners[field.Name]
		if !ok || !w.Keeps(name) {
			continue
		}
		e, err := newEncoder(f, field.Name, field, field)
		if err != nil {
			return nil, err
		}
		e.apply(meanings[field.Name])
		if imageNames {
			e.keepNames()
		}
		if byName[name] == nil {
			byName[name] = &key{name: name}
		}
		keys[i] = byName[name]
		keys[i].members = append(keys[i].members, member{field, i, meanings[field.Name], e})
	}
	return keys, nil
}

// apply makes the encoder give what a column means.
func (e *encoder) apply(m value.Meaning) {
	e.meaning = m // Parquet may have it only in the schema that Arrow has stored
	e.fixed = e.fixed && !m.Varies
	for e.tag == value.List {
		e = e.below[0]
	}
	switch {
	case e.tag == value.Text && m.JSON:
		e.tag = value.JSON
	case e.tag == value.Bytes && m.List: // ipcfile stores lists of uint8 as bytes
		e.tag, e.number = value.Numbers, batch.Uint8
	}
	if m.Bool && e.number == batch.Uint8 {
		e.number = value.Bool
	}
}

// add adds the key's value in a row. columns has an array for each member.
func (k *key) add(to *value.Buffer, columns []arrow.Array, row int) {
	own := -1
	for i, m := range k.members {
		if m.Name == k.name {
			own = i
		}
		if !m.meaning.Exact {
			continue
		}
		if text := textOf(columns[i], row); len(text) > 0 {
			begin := len(*to)
			to.ParseTagged(text, func(name string) []byte { return k.column(name, columns, row) })
			if bytes.Contains(text, []byte(":null")) {
				parsed := slices.Clone((*to)[begin:])
				*to = (*to)[:begin]
				to.ReplaceFields(parsed, k.name, k.typedNull)
			}
			return
		}
	}
	if own < 0 {
		to.Add(value.Null, nil)
	} else {
		k.members[own].add(to, columns[own], row)
	}
}

// typedNull gives a null field the type of its column, which tagged JSON lacks, so that it can be
// filled. It returns nil for other values.
func (k *key) typedNull(name string, v []byte) []byte {
	if null, _ := value.IsNull(v); !null {
		return nil
	}
	var typed value.Buffer
	for _, m := range k.members {
		if e := m.encoder.field(m.Name, name); e != nil {
			e.addNull(&typed)
			break
		}
	}
	return typed
}

// field returns the encoder of the field with a name in batches, or nil. own is the name of e.
func (e *encoder) field(own, name string) *encoder {
	if own == name {
		return e
	}
	for i := 0; e.tag == value.Struct && i < len(e.below); i++ {
		if found := e.below[i].field(own+"."+e.below[i].name, name); found != nil {
			return found
		}
	}
	return nil
}

// add adds a row of the member's array.
func (m member) add(to *value.Buffer, a arrow.Array, row int) {
	begin := len(*to)
	m.encoder.add(to, a, row)
	if m.meaning.Bool && !m.meaning.List && m.encoder.fixed {
		m.encoder.toTensor(to, begin)
	}
}

// column implements value.Fields.
func (k *key) column(name string, columns []arrow.Array, row int) (v value.Buffer) {
	if i := slices.IndexFunc(k.members, func(m member) bool { return m.Name == name }); i >= 0 {
		k.members[i].add(&v, columns[i], row)
		if k.members[i].meaning.Typed || k.members[i].meaning.Photo {
			return value.Blobs(v)
		}
	}
	return v
}

// asJSON sets the rows of a column to the key's values, or to a field in them, as tagged JSON.
func (k *key) asJSON(c format.Column, columns []arrow.Array, within []string, asArrays bool) (_ format.Column, err error) {
	before, after := "", ""
	if asArrays {
		before, after = `{"$$arrays":`, "}"
	}
	c.Offsets = make([]int32, c.Rows+1)
	c.Null = make([]bool, c.Rows)
	var whole value.Buffer
	for row := range c.Rows {
		whole = whole[:0]
		k.add(&whole, columns, row)
		v := []byte(whole)
		for _, name := range within {
			tag, fields, _, _ := value.Next(v)
			if v = nil; tag == value.Struct {
				v = value.Field(fields, name)
			}
		}
		if c.Null[row] = v == nil || value.Tag(v[0]) == value.Null; !c.Null[row] {
			if c.Data, err = value.AppendTagged(append(c.Data, before...), v, nil); err != nil {
				return c, &format.RowError{Row: row, Err: fmt.Errorf("column %q: %w", c.Name, err)}
			}
			c.Data = append(c.Data, after...)
		}
		if len(c.Data) > format.MaxBlockBytes {
			return c, fmt.Errorf("column %q is too large to read as JSON: the rows that are read together exceed the size limit of %d bytes",
				c.Name, format.MaxBlockBytes)
		}
		c.Offsets[row+1] = int32(len(c.Data))
	}
	if !slices.Contains(c.Null, true) {
		c.Null = nil
	}
	return c, nil
}

// textOf returns a row of an array of text. It is empty for nulls and other arrays.
func textOf(a arrow.Array, row int) []byte {
	if text, ok := a.(interface{ Value(int) string }); ok && a.IsValid(row) {
		return []byte(text.Value(row))
	}
	return nil
}

// among returns the arrays of the members, from those of all top-level fields.
func (k *key) among(all []arrow.Array) (columns []arrow.Array) {
	for _, m := range k.members {
		columns = append(columns, all[m.index])
	}
	return columns
}

// inRecord is the function for Tree.Read.
func (k *key) inRecord(nodes *ipcfile.Nodes) (ipcfile.AddRow, error) {
	var stored []arrow.ArrayData
	for _, m := range k.members {
		if err := nodes.MoveTo(m.index); err != nil {
			return nil, err
		}
		data, err := nextArray(nodes, m.Type, m.meaning.Typed)
		if err != nil {
			return nil, err
		}
		stored = append(stored, data)
	}
	columns := sync.OnceValue(func() (columns []arrow.Array) { // which reads from the disk
		for _, data := range stored {
			columns = append(columns, arrays.MakeFromData(data))
		}
		return columns
	})
	return func(to *value.Buffer, row int) { k.add(to, columns(), row) }, nil
}
