package traits

import "maps"

// hashKey is the key in a column's Encodings under which shards record that it holds hash codes. It is not a valid path,
// so releases that don't know it ignore it.
const hashKey = "hash"

// Hash returns the type that has produced a column's values, such as "hash:1000", or "" if they are not hash codes. It is
// Mixed if the column's files disagree.
func (e Encodings) Hash() string { return string(e[hashKey]) }

// WithHash returns a copy of e that records the hash type typeName. It returns e if typeName is "".
func (e Encodings) WithHash(typeName string) Encodings {
	if typeName == "" {
		return e
	}
	changed := Encodings{}
	maps.Copy(changed, e)
	changed[hashKey] = Encoding(typeName)
	return changed
}

// HashConflicts reports whether both e and other describe hash codes, but of different types.
func (e Encodings) HashConflicts(other Encodings) bool {
	isKnown := func(typeName string) bool { return typeName != "" && typeName != string(Mixed) }
	return isKnown(e.Hash()) && isKnown(other.Hash()) && e.Hash() != other.Hash()
}
