package writing

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// A row from Python is a dict. Each of its keys is stored in one of three ways:
//
//   - Numbers, text, bytes and images are one flat column.
//   - Times, decimals and dicts are the flat columns that batches need, and an additional exact column, from
//     which a reader of rows restores the Python value: see value.Meaning.
//   - Any other value is one column of tagged JSON, which is JSON with marks for the types that it lacks. Keys
//     whose values fit no flat columns together may also widen to this.

// The kinds of columns that have tagged JSON.
const (
	jsonKind  = "json"
	exactKind = "exact"
)

// maxFields limits the flat columns of a dict. The keys of a larger dict are probably data, so it stays JSON.
// Python's _writing/columns.py has the same limit.
const maxFields = 256

// traits record what the stored type of a column doesn't tell about its Python values. For example, a
// column of uint8 may hold booleans.
type traits struct {
	Key   string `json:"key,omitempty"`   // of the rows, if that isn't the column's name
	Holds string `json:"holds,omitempty"` // the key's type: int, list, dict, Decimal or one of datetime's; "" for others
	Own   string `json:"own,omitempty"`   // like Holds, for a field of a dict
	Bool  bool   `json:"bool,omitempty"`  // whether its uint8 are booleans
	Mixed bool   `json:"mixed,omitempty"` // whether the source gives the key values of any type
	Nulls bool   `json:"nulls,omitempty"` // in a batch: a byte for each row precedes the data, 1 for None
	None  bool   `json:"none,omitempty"`  // whether all rows are None, which fits any type
	timeUnits
}

func (c column) key() string { return cmp.Or(c.Key, c.Name) }

// keyColumns are the columns of one key. An exact column is the last.
type keyColumns []column

// byKey groups columns by their keys.
func byKey(columns []column) (keys []keyColumns, names []string) {
	for first := 0; first < len(columns); {
		end := first + 1
		for end < len(columns) && columns[end].key() == columns[first].key() {
			end++
		}
		keys, names = append(keys, columns[first:end:end]), append(names, columns[first].key())
		first = end
	}
	return keys, names
}

// split returns the flat columns, and the exact one if there is any.
func (k keyColumns) split() (flat, exact keyColumns) {
	n := len(k)
	if k[n-1].Kind == exactKind {
		n--
	}
	return k[:n:n], k[n:]
}

// meaning returns how a reader of rows interprets a column. It leaves out the Columns of an exact one.
func (c column) meaning() value.Meaning {
	if c.Kind == exactKind {
		return value.Meaning{Exact: true, Key: c.Key}
	}
	isList := c.Holds == "list" && c.Kind == "" && (!c.Ragged() || c.Type == batch.Uint8) // other ragged rows are lists anyway
	return value.Meaning{Tagged: c.Kind == jsonKind, Bool: c.Bool, List: isList, Unit: c.unit()}
}

// nulls returns value.Meaning.Nulls.
func (c column) nulls(member bool) string {
	holds := cmp.Or(c.Own, c.Holds)
	switch {
	case c.Kind == jsonKind && holds == "list":
		return value.NullsAreList
	case member && c.Name == c.key() && holds != "list", c.Own != "" && c.Own != "int" && c.Own != "list": // a time, a decimal or a dict
		return value.NullsStay
	}
	return ""
}

// meanings returns WriterConfig.Meanings.
func meanings(columns []column) map[string]string {
	all := map[string]string{}
	keys, _ := byKey(columns)
	for _, k := range keys {
		for _, c := range k {
			m := c.meaning()
			if m.Exact {
				m.Columns = names(k[:len(k)-1])
			}
			m.Member = len(k) > 1 && !m.Exact
			m.Nulls = c.nulls(m.Member)
			all[c.Name] = m.String()
		}
	}
	return all
}

// asJSON returns a column of tagged JSON.
func asJSON(name string, t traits) column {
	field := batch.Field{Name: name, Type: batch.Uint8, Shape: []int{-1}}
	return column{Field: field, Kind: jsonKind, traits: traits{Key: t.Key, Holds: t.Holds, Mixed: t.Mixed}}
}

// whole returns the key as one column of tagged JSON.
func (k keyColumns) whole() keyColumns {
	return keyColumns{asJSON(k[0].key(), traits{Holds: k[0].Holds, Mixed: k[0].Mixed})}
}

// clash is the error for a key whose values have incompatible types.
type clash struct {
	error
	key string
}

// Unwrap returns the reason.
func (c clash) Unwrap() error { return c.error }

// mergeKey returns the columns that hold the values of both.
func mergeKey(old, now keyColumns) (keyColumns, error) {
	a, b := old[0], now[0]
	oldFlat, oldExact := old.split()
	nowFlat, exact := now.split()
	if len(exact) == 0 {
		exact = oldExact
	}
	switch {
	case len(now) == 1 && b.None:
		return old, nil
	case len(old) == 1 && a.None:
		return now, nil
	case a.Holds == "dict" && b.Holds == "dict" && len(oldFlat) < len(old) && len(nowFlat) < len(now):
		if fields := mergeFields(oldFlat, nowFlat); len(fields) <= maxFields {
			return append(fields, exact...), nil
		}
		return old.whole(), nil
	}
	mixed := a.Mixed || b.Mixed
	err := fmt.Errorf("column %q contains %s, but contained %s in earlier rows; "+
		"convert the values to a single type", a.key(), b.holds(), a.holds())
	if a.isPlain() && b.isPlain() || a.Holds == b.Holds && a.Holds != "dict" && a.Kind == b.Kind {
		var c column
		c, err = mergeColumn(a, b)
		changes := !a.Empty && !b.Empty && (isFloat(a.Type) != isFloat(b.Type) || a.Bool != b.Bool)
		if err == nil && !(mixed && changes) {
			return append(keyColumns{c}, exact...), nil
		}
	}
	if mixed || a.isNested() && b.isNested() || a.Holds == "int" && b.Holds == "int" {
		whole := old.whole()
		whole[0].Mixed = mixed
		return whole, nil
	}
	return nil, clash{err, a.key()}
}

// isPlain reports whether a key has numbers, lists of them, text, bytes or images.
func (c column) isPlain() bool {
	return c.Kind != jsonKind && (c.Holds == "" || c.Holds == "int" || c.Holds == "list")
}

func (c column) isNested() bool { return c.Holds == "list" || c.Holds == "dict" }

// mergeFields returns the flat columns of dicts. Those whose types clash become JSON.
func mergeFields(old, now keyColumns) keyColumns {
	if old[0].None { // it stands in for the fields of empty dicts
		return slices.Clone(now)
	}
	fields := slices.Clone(old)
	for _, c := range now {
		i := slices.IndexFunc(fields, func(f column) bool { return f.Name == c.Name })
		if c.None {
			continue
		}
		if i < 0 {
			fields = append(fields, c)
			continue
		}
		var err error
		if fields[i], err = mergeColumn(fields[i], c); err != nil {
			fields[i] = asJSON(c.Name, c.traits)
		}
	}
	return fields
}

// withoutClashes returns the columns of some keys. A dict stays whole if one of its fields would
// have the name of another key's column.
func withoutClashes(keys []keyColumns) (columns []column) {
	if !slices.ContainsFunc(keys, func(k keyColumns) bool { return len(k) > 1 }) {
		return slices.Concat(keys...)
	}
	uses := map[string]int{}
	for _, c := range slices.Concat(keys...) {
		uses[c.Name]++
	}
	for _, k := range keys {
		if len(k) > 1 && slices.ContainsFunc(k, func(c column) bool { return uses[c.Name] > 1 }) {
			k = k.whole()
		}
		columns = append(columns, k...)
	}
	return columns
}
