package value

// ReplaceFields adds the value v of a column. replace is called for v and for the fields of its structs
// and JSON objects, with their names in batches. It returns what to add instead of the value, or nil.
func (b *Buffer) ReplaceFields(v []byte, name string, replace func(name string, v []byte) []byte) {
	b.replaceFields(v, name, replace, 0)
}

func (b *Buffer) replaceFields(v []byte, name string, replace func(name string, v []byte) []byte, depth int) {
	if other := replace(name, v); other != nil {
		*b = append(*b, other...)
		return
	}
	tag, body, _, _ := Next(v) // a malformed value has no tag, and stays as it is
	var parsed Buffer
	switch {
	case depth < MaxDepth && tag == JSON && parsed.Parse(body) == nil:
		b.replaceFields(parsed, name, replace, depth+1)
	case depth < MaxDepth && tag == Struct:
		defer b.End(b.Begin(Struct))
		for len(body) > 0 {
			_, key, field, _ := Next(body)
			_, _, body, _ = Next(field)
			b.Add(Text, key)
			b.replaceFields(field[:len(field)-len(body)], name+"."+string(key), replace, depth+1)
		}
	default:
		*b = append(*b, v...)
	}
}

// IsNull reports whether a value is null, and whether it has a type. One number for all columns
// fills only the nulls that have one.
func IsNull(v []byte) (null, typed bool) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	return tag == Null, tag == Null && len(body) > 0
}
