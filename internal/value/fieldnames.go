package value

import "strings"

// FieldNames is a set of column names and dotted field paths, such as meta.score, in the form that [Changes] looks
// up. A name maps to false if only nulls and empty lists were seen for it, so that its subfields are unknown.
type FieldNames map[string]bool

// Add records column and the paths of all fields in v, which is a value of that column.
func (f FieldNames) Add(v []byte, column string) { f.add(v, column, 0) }

func (f FieldNames) add(v []byte, name string, depth int) {
	if _, ok := f[name]; !ok {
		f[name] = false
	}
	if depth >= MaxDepth {
		return
	}
	var item []byte
	switch tag, body, _, _ := Next(v); tag { // a malformed value has no tag
	case Null:
	case JSON:
		var parsed Buffer
		if parsed.Parse(body) == nil {
			f.add(parsed, name, depth+1)
		}
	case Struct:
		for len(body) > 0 {
			var key []byte
			_, key, body, _ = Next(body)
			item, body = Split(body)
			f[name] = true
			f.add(item, name+"."+string(key), depth+1)
		}
	case List, Fixed, Pair, Map:
		for len(body) > 0 {
			item, body = Split(body)
			f.add(item, name, depth+1)
		}
	default:
		f[name] = true
	}
}

// Lacks reports whether name is known to be absent: it is not in f, and the fields of its closest ancestor are known.
func (f FieldNames) Lacks(name string) bool {
	for end := len(name); end >= 0; end = strings.LastIndexByte(name[:end], '.') {
		if known, ok := f[name[:end]]; ok {
			return known && end < len(name)
		}
	}
	return false
}
