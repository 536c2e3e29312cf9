package value

import (
	"encoding/json"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// ExactSuffix is appended to a key's name to form the name of its exact column.
const ExactSuffix = ".__exact__"

// Meaning describes how to interpret a column of a shard file when its Arrow type is not enough. It is stored as JSON
// in the column's Arrow field metadata: see docs/reference/stored-formats.md.
type Meaning struct {
	Bool   bool `json:"bool,omitempty"`   // the uint8 values are booleans
	List   bool `json:"list,omitempty"`   // the rows are numeric lists, not tensors or bytes
	JSON   bool `json:"json,omitempty"`   // the text is JSON
	Tagged bool `json:"tagged,omitempty"` // the text is tagged JSON: see AppendTagged

	// Typed is true if the column stores row values with their native Arrow type, as other programs would. The type
	// may be nested, and inner fields may have a Meaning too. It occurs only in shards whose index.json has version
	// 2.
	Typed bool `json:"typed,omitempty"`

	Varies   bool `json:"varies,omitempty"`    // the lists are variable-length, but happen to be equally long
	Photo    bool `json:"photo,omitempty"`     // the images come from a dataset with one directory per class
	Tensor   bool `json:"tensor,omitempty"`    // rows return the lists as tensors
	Optional bool `json:"optional,omitempty"`  // rows omit this struct field if it is null
	AsJSON   bool `json:"as_json,omitempty"`   // batches contain the value as one column of tagged JSON
	AsArrays bool `json:"as_arrays,omitempty"` // the JSON is {"$$arrays": value}, so that Python restores the tensors
	AsBytes  bool `json:"as_bytes,omitempty"`  // batches contain only the bytes field of this {bytes, path} struct
	AsCount  bool `json:"as_count,omitempty"`  // JSON in batches represents durations as numbers, as for Parquet
	Hidden   bool `json:"hidden,omitempty"`    // batches omit the column

	// Unit is the time unit if the column's integers represent times. Only batches use it; rows use the exact column.
	Unit time.Duration `json:"unit,omitempty"`
	// Encodings records which values were originally decimals or bytes. Only batches use it. Its optional key
	// "format" tells batch.Scan which file format the values came from: "json", "csv", "binary" (for formats such as
	// Parquet), or a comma-separated list of these and "unknown".
	Encodings traits.Encodings `json:"encodings,omitempty"`

	// Key, Columns and Exact are set for an exact column, which stores the values of Key as tagged JSON. Rows use it
	// in place of Columns, and batches omit it. Where the exact column is empty, the value comes from the column
	// named Key, or is null if that column does not exist.
	Key     string   `json:"key,omitempty"`
	Columns []string `json:"columns,omitempty"`
	Exact   bool     `json:"exact,omitempty"`

	// Member marks a column that an exact column lists in Columns. Other programs drop the mark when they replace the
	// column, which reveals that the exact column is out of date.
	Member bool `json:"member,omitempty"`
	// Nulls specifies how the wildcard fill value "*" treats the column's nulls in rows, if the type does not
	// determine that.
	Nulls string `json:"nulls,omitempty"`
}

// The values of Meaning.Nulls.
const (
	NullsStay    = "none" // nulls are not filled, as for times, decimals and objects
	NullsAreList = "list" // nulls become empty lists
)

// String returns the stored form, which is "" for the zero Meaning.
func (m Meaning) String() string {
	text, _ := stablejson.Marshal(m) // marshaling these field types cannot fail
	if string(text) == "{}" {
		return ""
	}
	return string(text)
}

// ParseMeaning parses the stored form. It returns the zero Meaning if text is malformed.
func ParseMeaning(text string) (m Meaning) {
	if text == "" || json.Unmarshal([]byte(text), &m) != nil {
		return Meaning{}
	}
	return m
}

// Leaves returns the non-container values nested in values, in order. It also descends into JSON.
func Leaves(values []byte) [][]byte { return appendLeaves(nil, values, 0) }

func appendLeaves(leaves [][]byte, values []byte, depth int) [][]byte {
	for len(values) > 0 && depth < MaxDepth {
		tag, body, rest, _ := Next(values) // rest is empty after a malformed value
		switch tag {
		case List, Fixed, Struct, Pair, Map:
			leaves = appendLeaves(leaves, body, depth+1)
		case Named:
			image, _ := Split(body)
			leaves = append(leaves, image)
		case JSON:
			var parsed Buffer
			if parsed.Parse(body) == nil {
				leaves = appendLeaves(leaves, parsed, depth+1)
			}
		default:
			leaves = append(leaves, values[:len(values)-len(rest)])
		}
		values = rest
	}
	return leaves
}

// Blobs returns a List of the text, bytes and images in v. Unlike with Leaves, the result does not depend on how the
// numbers in v are encoded.
func Blobs(v []byte) (list Buffer) {
	begin := list.Begin(List)
	for _, leaf := range Leaves(v) {
		switch Tag(leaf[0]) {
		case Text, Bytes, Image:
			list = append(list, leaf...)
		case Photo:
			list.Add(Image, leaf[headerSize:])
		}
	}
	list.End(begin)
	return list
}

// NumberType returns the type of the numbers in v, which may be nested in lists. found reports whether there is a
// number, and isNumeric whether v contains nothing but numbers and nulls. If isNumeric is false, so is found.
func NumberType(v []byte) (t batch.Type, found, isNumeric bool) {
	for len(v) > 0 {
		tag, body, rest, _ := Next(v) // a malformed value has no tag
		switch {
		case tag == List || tag == Fixed:
			rest = v[headerSize:] // continue with the list's items
		case (tag == Number || tag == Numbers) && len(body) > 0:
			t, found = batch.Type(body[0]), true
		case tag != Null:
			return 0, false, false
		}
		v = rest
	}
	return t, found, true
}
