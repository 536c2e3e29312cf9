package value

import (
	"encoding/json"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/traits"
)

// ExactSuffix follows the name of a key of the rows in the name of its exact column.
const ExactSuffix = ".__exact__"

// Meaning says what rows make of a column of our shards, beyond what its type says. It is stored
// as JSON in the metadata of the column's field: see docs/reference/stored-formats.md.
type Meaning struct {
	Bool   bool `json:"bool,omitempty"`   // its uint8 are booleans
	List   bool `json:"list,omitempty"`   // its rows are lists of numbers, not tensors or bytes
	JSON   bool `json:"json,omitempty"`   // its text is JSON
	Tagged bool `json:"tagged,omitempty"` // its text is tagged JSON: see AppendTagged

	// Typed says that its Arrow type has the values of rows, as in a file of another program. The type may
	// be nested, and the inner fields may have meanings too. Only shards with an index.json of version 2 have it.
	Typed bool `json:"typed,omitempty"`

	Varies   bool `json:"varies,omitempty"`    // its lists have one length only by chance
	Photo    bool `json:"photo,omitempty"`     // its images are those of a class folder
	Tensor   bool `json:"tensor,omitempty"`    // rows have its lists as tensors
	Optional bool `json:"optional,omitempty"`  // if this field of a struct is null, rows omit it
	AsJSON   bool `json:"as_json,omitempty"`   // batches have it as one column of tagged JSON
	AsArrays bool `json:"as_arrays,omitempty"` // that JSON is {"$$arrays": value}, whose tensors Python restores
	AsBytes  bool `json:"as_bytes,omitempty"`  // batches have only the bytes of this struct of bytes and a path
	AsCount  bool `json:"as_count,omitempty"`  // JSON in batches has its durations as numbers, like JSON made from Parquet
	Hidden   bool `json:"hidden,omitempty"`    // batches don't have it

	// Unit is set if its integers count times. It is for batches: rows have the exact column.
	Unit time.Duration `json:"unit,omitempty"`
	// Encodings is for batches too. It says which values were decimals or bytes before a batch had them.
	// Its optional key "format" tells batch.Scan what kind of file the values came from: "json", "csv",
	// "binary" (for formats such as Parquet), or a comma-separated list of these and "unknown".
	Encodings traits.Encodings `json:"encodings,omitempty"`

	// Key is set in an exact column, which batches don't have. It has the values of this key as
	// tagged JSON, and stands in rows for the Columns that batches have instead. If a row of it is empty,
	// the value comes from the column with the key's name, or else is null.
	Key     string   `json:"key,omitempty"`
	Columns []string `json:"columns,omitempty"`
	Exact   bool     `json:"exact,omitempty"`

	// Member marks the Columns of an exact column. Other programs drop the mark when they replace
	// a column, and the exact one is then out of date.
	Member bool `json:"member,omitempty"`
	// Nulls says what one number for all columns makes of its nulls in rows, if its type doesn't.
	Nulls string `json:"nulls,omitempty"`
}

// The values of Meaning.Nulls.
const (
	NullsStay    = "none" // as those of times, decimals and objects do
	NullsAreList = "list" // an empty one
)

// String returns the stored form, which is "" for the zero Meaning.
func (m Meaning) String() string {
	text, _ := json.Marshal(m) // its types can't fail
	if string(text) == "{}" {
		return ""
	}
	return string(text)
}

// ParseMeaning reads the stored form. Malformed text means nothing.
func ParseMeaning(text string) (m Meaning) {
	if text == "" || json.Unmarshal([]byte(text), &m) != nil {
		return Meaning{}
	}
	return m
}

// Leaves returns the values in some values that have no others in them, in order. It looks into JSON.
func Leaves(values []byte) [][]byte { return appendLeaves(nil, values, 0) }

func appendLeaves(leaves [][]byte, values []byte, depth int) [][]byte {
	for len(values) > 0 && depth < MaxDepth {
		tag, body, rest, _ := Next(values) // a malformed value has no rest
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

// Blobs returns a list of the text, bytes and images in a value. Unlike Leaves, they don't depend on how
// its numbers are encoded.
func Blobs(v []byte) (list Buffer) {
	begin := list.Begin(List)
	for _, leaf := range Leaves(v) {
		switch Tag(leaf[0]) {
		case Text, Bytes, Image:
			list = append(list, leaf...)
		case Photo:
			list.Add(Image, leaf[header:])
		}
	}
	list.End(begin)
	return list
}

// NumberType returns the type of the numbers in a value that has only numbers and nulls, perhaps in
// lists. found is false if it has none, and only is false if it has anything else.
func NumberType(v []byte) (t batch.Type, found, only bool) {
	for len(v) > 0 {
		tag, body, rest, _ := Next(v) // a malformed value has no tag
		switch {
		case tag == List || tag == Fixed:
			rest = v[header:] // its items come next
		case (tag == Number || tag == Numbers) && len(body) > 0:
			t, found = batch.Type(body[0]), true
		case tag != Null:
			return 0, false, false
		}
		v = rest
	}
	return t, found, true
}
