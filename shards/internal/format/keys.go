package format

import (
	"cmp"
	"slices"
)

// Key is the name of a column or of an object in rows that have JSON.
//
// A member of JSON gets a column at its first value, since a null has no type. Blocks, the cache and indexes keep
// their columns in that order, and the boundaries of shards may depend on it. Users must get the order of the
// keys instead, which nulls don't change. So each block also lists the keys that its rows have had, and
// these lists are merged along with the types. [OrderOf] then gives the order in which a table presents its columns.
type Key struct {
	Name   string `json:"name"`             // such as meta.url
	Parent string `json:"parent,omitempty"` // the Name of the object that has it, or "" for the row
}

// KeysOf returns the keys of a block or a table, or nil if it has no JSON.
func KeysOf(columns []Column) []Key {
	for i := range columns {
		if columns[i].Keys != nil {
			return columns[i].Keys
		}
	}
	return nil
}

// SetKeys gives the keys to all columns, so that they remain if some columns are replaced.
func SetKeys(columns []Column, keys []Key) {
	for i := range columns {
		columns[i].Keys = keys
	}
}

// MergeKeys returns the keys of a, followed by the new ones of b. It changes neither.
func MergeKeys(a, b []Key) []Key {
	if len(b) <= len(a) && slices.Equal(a[:len(b)], b) {
		return a
	}
	var all []Key
	seen := map[string]bool{}
	for _, key := range slices.Concat(a, b) {
		if !seen[key.Name] {
			seen[key.Name] = true
			all = append(all, key)
		}
	}
	return all
}

// OrderOf returns a function that compares the names of columns, or nil if there are no keys. The members of an
// object stay together, at the place of its key. Columns without a key come last, such as those of directories.
func OrderOf(keys []Key) func(a, b string) int {
	if keys == nil {
		return nil
	}
	places := map[string][]int{} // of the objects around a key, and of the key itself
	for i, key := range keys {
		places[key.Name] = append(slices.Clip(places[key.Parent]), i)
	}
	return func(a, b string) int {
		if places[a] == nil || places[b] == nil {
			return cmp.Compare(len(places[b]), len(places[a]))
		}
		return slices.Compare(places[a], places[b])
	}
}

// ListKeys is for rows that have other columns beside JSON. It makes each of these a key too.
func (r *Rows) ListKeys() { r.listsKeys = true }

// AddKey notes a key of the current row, and returns its index. Pass that again with the same key, so
// that the list doesn't grow with each row.
func (r *Rows) AddKey(key Key, index int) int {
	if index >= 0 && index < len(r.keys) && r.keys[index].Name == key.Name {
		return index
	}
	r.keys = append(r.keys, key)
	return len(r.keys) - 1
}
