package value

import (
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

var (
	errLengths = errors.New("cannot rebuild a list of structs from its flattened columns: the fields have different lengths")
	errShapes  = errors.New("cannot read a nested column: the stored data has conflicting types for the same field")
)

// Joined is a nested value that is rebuilt from the flattened columns of its fields. The zero Joined is null.
type Joined struct {
	tag      Tag      // List or Struct, or 0 for a leaf
	leaf     []byte   // the encoded value of a leaf, or nil for null
	names    []string // for a Struct, the field name of each child
	children []Joined
}

// Set inserts v, the value of a flattened column. path lists the field names from the outermost inward, with "" for
// each list level. The caller must not modify v afterwards.
func (j *Joined) Set(path []string, v []byte) error {
	tag, body, _, err := Next(v)
	switch {
	case err != nil:
		return err
	case len(path) > 0 && path[0] != "":
		return j.setField(path, v)
	case tag == Null || tag == JSON && len(body) == 0: // filling a null leaves empty JSON text
		return nil
	case len(path) > 0 && tag != Bad:
		return j.setItems(path[1:], v)
	case tag != Bad && (j.tag != 0 || j.leaf != nil):
		return errShapes
	}
	*j = Joined{leaf: v}
	return nil
}

func (j *Joined) setField(path []string, v []byte) error {
	if j.leaf != nil || j.tag == List {
		return j.checkConflict(v)
	}
	j.tag = Struct
	i := slices.Index(j.names, path[0])
	if i < 0 {
		i = len(j.names)
		j.names = append(j.names, path[0])
		j.children = append(j.children, Joined{})
	}
	return j.children[i].Set(path[1:], v)
}

func (j *Joined) setItems(path []string, list []byte) error {
	items, err := listItems(list)
	if err != nil {
		return err
	}
	if j.leaf != nil || j.tag == Struct {
		return j.checkConflict(list)
	}
	j.tag = List
	if len(j.children) == 0 {
		j.children = make([]Joined, len(items))
	}
	if len(items) > 0 && len(items) != len(j.children) { // a field that is missing from the row's file is an empty list
		return errLengths
	}
	for i, item := range items {
		if err := j.children[i].Set(path, item); err != nil {
			return err
		}
	}
	return nil
}

// checkConflict handles a value v whose structure does not match j. It returns an error, unless v can be ignored
// because it is null or because j is already marked as unreadable.
func (j *Joined) checkConflict(v []byte) error {
	if Tag(v[0]) == Null || j.leaf != nil && Tag(j.leaf[0]) == Bad {
		return nil
	}
	return errShapes
}

// listItems splits an encoded list into its items. It accepts every list representation, including tensors and JSON
// arrays.
func listItems(list []byte) ([][]byte, error) {
	tag, body, _, err := Next(list)
	var other Buffer // the same list in another encoding
	switch {
	case err != nil:
		return nil, err
	case tag == List:
		return splitAll(body)
	case tag == Fixed:
		return listItems(body)
	case tag == Numbers && len(body) > 0:
		t := batch.Type(body[0])
		for number := range slices.Chunk(body[1:], max(1, t.Size())) {
			other.Typed(Number, t, number)
		}
		return splitAll(other)
	case tag == JSON:
		err = other.Parse(body)
	case tag == Tensor:
		err = other.addTensorAsList(list)
	case tag == Null:
		return nil, nil
	default:
		return nil, errShapes
	}
	if err != nil {
		return nil, err
	}
	return listItems(other)
}

// addTensorAsList appends an encoded Tensor to b as nested lists.
func (b *Buffer) addTensorAsList(tensor []byte) error {
	c, err := Array(tensor)
	if err != nil {
		return err
	}
	t := c.Type
	if _, name, _, _ := Next(tensor[headerSize:]); string(name) == "bool" {
		t = Bool
	}
	b.addList(c.Row(0), t, 0, nil)
	return nil
}

// splitAll splits a sequence of encoded values into one slice per value.
func splitAll(values []byte) (all [][]byte, err error) {
	for len(values) > 0 {
		_, _, rest, err := Next(values)
		if err != nil {
			return nil, err
		}
		all = append(all, values[:len(values)-len(rest)])
		values = rest
	}
	return all, nil
}

// Join appends the encoding of j.
func (b *Buffer) Join(j *Joined) {
	switch {
	case j.leaf != nil:
		*b = append(*b, j.leaf...)
	case j.tag == 0:
		b.Add(Null, nil)
	default:
		defer b.End(b.Begin(j.tag))
		for i := range j.children {
			if j.tag == Struct {
				b.Text(j.names[i])
			}
			b.Join(&j.children[i])
		}
	}
}

// Keys calls found with the path of each field of the struct v, including the fields of nested structs. It does not
// descend into lists. The path is valid only during the call.
func Keys(v []byte, path []string, found func(path []string)) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	var parsed Buffer
	if tag == JSON && parsed.Parse(body) == nil {
		tag, body, _, _ = Next(parsed)
	}
	if tag != Struct {
		return
	}
	parts, _ := splitAll(body)
	for i := 0; i+1 < len(parts); i += 2 {
		field := append(path, string(parts[i][headerSize:]))
		found(field)
		Keys(parts[i+1], field, found)
	}
}
