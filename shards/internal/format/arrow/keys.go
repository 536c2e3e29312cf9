package arrow

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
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
func keysOf(f *ipcfile.File, schema *arrow.Schema, w ipcfile.Whole) (map[int]*key, error) {
	meanings := f.Meanings()
	owners := map[string]string{} // the key of each column
	for name, m := range meanings {
		if m.Bool || m.List || m.JSON || m.Tagged {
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
		e, err := newEncoder(f, field.Name, field, field.Type)
		if err != nil {
			return nil, err
		}
		e.apply(meanings[field.Name])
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
	if i := slices.IndexFunc(k.members, func(m member) bool { return m.Name == name }); i >= 0 {
		k.members[i].addNull(&typed)
	}
	return typed
}

// addNull adds a null of the member's type.
func (m member) addNull(to *value.Buffer) {
	switch {
	case m.meaning.Nulls == value.NullsAreList:
		to.Add(value.Null, []byte{byte(value.List)})
	case m.meaning.Nulls == value.NullsStay || m.meaning.Tagged:
		to.Add(value.Null, nil)
	default:
		m.encoder.addNull(to)
	}
}

// add adds a row of the member's array.
func (m member) add(to *value.Buffer, a arrow.Array, row int) {
	if a.IsNull(row) {
		m.addNull(to)
		return
	}
	if m.meaning.Tagged {
		to.ParseTagged(textOf(a, row), nil)
		return
	}
	begin := len(*to)
	m.encoder.add(to, a, row)
	if m.meaning.Bool && !m.meaning.List && m.encoder.fixed {
		if tensor, err := value.Array((*to)[begin:]); err == nil { // or it has nulls
			*to = (*to)[:begin]
			to.Row(tensor, "bool", 0, nil)
		}
	}
}

// column implements value.Fields.
func (k *key) column(name string, columns []arrow.Array, row int) (v value.Buffer) {
	if i := slices.IndexFunc(k.members, func(m member) bool { return m.Name == name }); i >= 0 {
		k.members[i].add(&v, columns[i], row)
	}
	return v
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
		data, err := nextArray(nodes, m.Type)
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
