package value

// ReplaceFields appends v, a value of the column name, with selected fields replaced. It calls replace for v and,
// recursively, for each struct or JSON object field, passing the dotted path. replace returns the replacement, or nil
// to keep the value.
func (b *Buffer) ReplaceFields(v []byte, name string, replace func(name string, v []byte) []byte) {
	b.replaceFields(v, name, replace, 0)
}

func (b *Buffer) replaceFields(v []byte, name string, replace func(name string, v []byte) []byte, depth int) {
	if other := replace(name, v); other != nil {
		*b = append(*b, other...)
		return
	}
	tag, body, _, _ := Next(v) // a malformed value has no tag, and is copied unchanged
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

// IsNull reports whether v is null and, if so, whether it records the type of the missing value. The wildcard fill
// value "*" applies only to typed nulls.
func IsNull(v []byte) (null, typed bool) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	return tag == Null, tag == Null && len(body) > 0
}
