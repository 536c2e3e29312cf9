package format

import (
	"cmp"
	"slices"
)

// Key is a JSON object key that occurs in a dataset's rows. It names either a column or a nested object.
//
// A JSON member becomes a column at its first non-null value, because a null has no type. Blocks, the cache and
// indexes keep their columns in that order, and shard boundaries may depend on it. Users, however, must see the
// columns in key order, which does not depend on nulls. Each block therefore also lists the keys seen in its rows,
// and these lists are merged along with the types. [ColumnOrder] then determines the order in which a table presents
// its columns.
type Key struct {
	Name   string `json:"name"`             // the dotted path, such as meta.url
	Parent string `json:"parent,omitempty"` // the Name of the enclosing object, or "" at the top level
}

// KeysOf returns the JSON keys recorded in the columns of a block or table, or nil if the data contains no JSON.
func KeysOf(columns []Column) []Key {
	for i := range columns {
		if columns[i].Keys != nil {
			return columns[i].Keys
		}
	}
	return nil
}

// SetKeys stores keys in every column, so that they are not lost when a column is replaced.
func SetKeys(columns []Column, keys []Key) {
	for i := range columns {
		columns[i].Keys = keys
	}
}

// MergeKeys returns the keys in a, followed by the keys that occur only in b. It does not modify a or b.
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

// ColumnOrder returns a comparison function that sorts column names in the order of keys, or nil if keys is nil. The
// members of an object stay together, at the position of the object's key. Columns without a key, such as Hive
// partition columns, come last.
func ColumnOrder(keys []Key) func(a, b string) int {
	if keys == nil {
		return nil
	}
	places := map[string][]int{} // for each key, the indices of its ancestors and of the key itself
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

// TrackColumnKeys makes r record a Key for every new column. Call it if the rows mix JSON with other columns.
func (r *Rows) TrackColumnKeys() { r.tracksColumnKeys = true }

// AddKey records that key occurs in the current row, and returns its position in the key list. Pass that position as
// index when the key occurs again, so that the list does not grow with every row.
func (r *Rows) AddKey(key Key, index int) int {
	if index >= 0 && index < len(r.keys) && r.keys[index].Name == key.Name {
		return index
	}
	r.keys = append(r.keys, key)
	return len(r.keys) - 1
}
