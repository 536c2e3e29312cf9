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
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/value"
)

// rowKey is a top-level key of the rows that were written to a shard file. Its value is stored in one or more Arrow
// fields, which are annotated with a value.Meaning.
type rowKey struct {
	name    string
	members []member // the fields that store the value, in schema order
}

// member is a top-level Arrow field that stores all or part of the value of a rowKey.
type member struct {
	arrow.Field
	index   int // the field's position in the schema
	meaning value.Meaning
	encoder *encoder
}

// findRowKeys groups the annotated fields of schema by the row key that they store, and returns a map from field
// index to key. It includes only the keys that w exempts from flattening. If imageNames is set, images keep their
// file names.
func findRowKeys(f *ipcfile.File, schema *arrow.Schema, w ipcfile.Whole, imageNames bool) (map[int]*rowKey, error) {
	meanings := f.Meanings()
	owners := map[string]string{} // maps each column name to the name of its key
	for name, m := range meanings {
		storesOwnKey := m.Bool || m.List || m.JSON || m.Tagged || m.Typed
		if storesOwnKey {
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
	keys, byName := map[int]*rowKey{}, map[string]*rowKey{}
	for i, field := range schema.Fields() {
		name, ok := owners[field.Name]
		if !ok || !w.Keeps(name) {
			continue
		}
		e, err := newEncoder(f, field.Name, field, field)
		if err != nil {
			return nil, err
		}
		e.applyMeaning(meanings[field.Name])
		if imageNames {
			e.keepFileNames()
		}
		if byName[name] == nil {
			byName[name] = &rowKey{name: name}
		}
		keys[i] = byName[name]
		keys[i].members = append(keys[i].members, member{field, i, meanings[field.Name], e})
	}
	return keys, nil
}

// applyMeaning configures e to restore the original value type that the annotation m describes, such as booleans that
// are stored as uint8.
func (e *encoder) applyMeaning(m value.Meaning) {
	e.meaning = m // in Parquet, the annotation may exist only in the embedded Arrow schema
	e.isFixedSize = e.isFixedSize && !m.Varies
	for e.tag == value.List {
		e = e.children[0]
	}
	switch {
	case e.tag == value.Text && m.JSON:
		e.tag = value.JSON
	case e.tag == value.Bytes && m.List: // ipcfile stores lists of uint8 as bytes
		e.tag, e.numberType = value.Numbers, batch.Uint8
	}
	if m.Bool && e.numberType == batch.Uint8 {
		e.numberType = value.Bool
	}
}

// add appends the key's value in the given row to the buffer. columns[i] is the array for k.members[i].
func (k *rowKey) add(to *value.Buffer, columns []arrow.Array, row int) {
	primary := -1
	for i, m := range k.members {
		if m.Name == k.name {
			primary = i
		}
		if !m.meaning.Exact {
			continue
		}
		if text := textOf(columns[i], row); len(text) > 0 {
			begin := len(*to)
			to.ParseTagged(text, func(name string) []byte { return k.memberValue(name, columns, row) })
			if bytes.Contains(text, []byte(":null")) {
				parsed := slices.Clone((*to)[begin:])
				*to = (*to)[:begin]
				to.ReplaceFields(parsed, k.name, k.typedNull)
			}
			return
		}
	}
	if primary < 0 {
		to.Add(value.Null, nil)
	} else {
		k.members[primary].add(to, columns[primary], row)
	}
}

// typedNull returns a replacement for the encoded null v that carries the type of the named column, so that a fill
// value can be chosen later. Nulls parsed from JSON have no type. It returns nil if v is not null, or the column does
// not exist.
func (k *rowKey) typedNull(name string, v []byte) []byte {
	if null, _ := value.IsNull(v); !null {
		return nil
	}
	var typed value.Buffer
	for _, m := range k.members {
		if e := m.encoder.findField(m.Name, name); e != nil {
			e.addNull(&typed)
			break
		}
	}
	return typed
}

// findField returns the encoder for the dotted column name, searching e and its nested struct fields, or nil if there
// is none. prefix is the column name of e itself.
func (e *encoder) findField(prefix, name string) *encoder {
	if prefix == name {
		return e
	}
	for i := 0; e.tag == value.Struct && i < len(e.children); i++ {
		if found := e.children[i].findField(prefix+"."+e.children[i].name, name); found != nil {
			return found
		}
	}
	return nil
}

// add encodes the given row of a, which is m's array, and appends it to the buffer.
func (m member) add(to *value.Buffer, a arrow.Array, row int) {
	begin := len(*to)
	m.encoder.add(to, a, row)
	if m.meaning.Bool && !m.meaning.List && m.encoder.isFixedSize {
		m.encoder.toTensor(to, begin)
	}
}

// memberValue returns the encoded value of the named member field in the given row, or nil if k has no such member.
// columns[i] is the array for k.members[i].
func (k *rowKey) memberValue(name string, columns []arrow.Array, row int) (v value.Buffer) {
	if i := slices.IndexFunc(k.members, func(m member) bool { return m.Name == name }); i >= 0 {
		k.members[i].add(&v, columns[i], row)
		if k.members[i].meaning.Typed || k.members[i].meaning.Photo {
			return value.Blobs(v)
		}
	}
	return v
}

// readAsJSON fills c with the key's values as JSON with type tags (see value.AppendTagged). columns holds the arrays
// of k.members. If subfield is not empty, only the nested field at that path is read. If asArrays is set, each value
// is wrapped as {"$$arrays": value}.
func (k *rowKey) readAsJSON(c format.Column, columns []arrow.Array, subfield []string, asArrays bool) (_ format.Column, err error) {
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
		for _, name := range subfield {
			tag, fields, _, _ := value.Next(v)
			v = nil
			if tag == value.Struct {
				v = value.Field(fields, name)
			}
		}
		c.Null[row] = v == nil || value.Tag(v[0]) == value.Null
		if !c.Null[row] {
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

// textOf returns the given row of a string array. It returns nil if the row is null, or a is not a string array.
func textOf(a arrow.Array, row int) []byte {
	if text, ok := a.(interface{ Value(int) string }); ok && a.IsValid(row) {
		return []byte(text.Value(row))
	}
	return nil
}

// memberArrays selects the arrays for k.members from all, which has one array per top-level field.
func (k *rowKey) memberArrays(all []arrow.Array) (columns []arrow.Array) {
	for _, m := range k.members {
		columns = append(columns, all[m.index])
	}
	return columns
}

// openRecord locates the key's arrays in a memory-mapped record batch, and returns a function that encodes one row.
// It implements ipcfile.Tree.Read.
func (k *rowKey) openRecord(nodes *ipcfile.Nodes) (ipcfile.AddRow, error) {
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
	columns := sync.OnceValue(func() (columns []arrow.Array) { // lazy, because building the arrays reads from disk
		for _, data := range stored {
			columns = append(columns, arrays.MakeFromData(data))
		}
		return columns
	})
	return func(to *value.Buffer, row int) { k.add(to, columns(), row) }, nil
}
