package value

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
)

// Tagged JSON is how shards store any value. It is JSON in which an object such as
// {"$$decimal":["1.50"]} stands for a value that JSON lacks: its key names the tag, and its list
// has the body. Python's _writing/tagged.py writes the same format.

const tagPrefix = "$$"

// field is the tag of a reference to a value that another column of the row has: the name of that
// column, and an index into the Leaves of its value. It exists only in tagged JSON.
const field Tag = 'f'

var tagNames = map[Tag]string{
	Bytes: "bytes", Image: "image", Photo: "photo", Bad: "bad", Pair: "tuple", Map: "dict", Tensor: "tensor", Decimal: "decimal",
	Timestamp: "timestamp", Date: "date", Time: "time", Duration: "duration", field: "field",
}

// Fields returns the value that a column has in the current row, or nil if there is no such column.
type Fields func(column string) []byte

// ParseTagged adds the value of tagged JSON. fields may be nil if the text refers to no column.
// If the text is malformed, the value is Bad.
func (b *Buffer) ParseTagged(text []byte, fields Fields) {
	begin := len(*b)
	p := parser{to: b, text: text, tagged: true, fields: fields}
	if err := p.all(); err != nil {
		*b = (*b)[:begin]
		b.Add(Bad, []byte(err.Error()+", or the value refers to a column that is missing from the file"))
	}
}

// tag reads a tagged value after its `{"$$`.
func (p *parser) tag(depth int) bool {
	name, rest, _ := bytes.Cut(p.text, []byte{'"'})
	p.text = rest
	var tag Tag
	for t, known := range tagNames {
		if known == string(name) {
			tag = t
		}
	}
	begin := len(*p.to)
	if tag == 0 || !p.skip(':') || !p.skip('[') || !p.items(tag, ']', depth) || !p.skip('}') {
		return false
	}
	_, first, others, err := Next((*p.to)[begin+header:])
	switch tag {
	case Bytes, Image, Bad:
		data, malformed := base64.StdEncoding.AppendDecode(nil, first)
		*p.to = (*p.to)[:begin]
		p.to.Add(tag, data)
		return err == nil && malformed == nil
	case Photo:
		image := bytes.Clone(first)
		*p.to = (*p.to)[:begin]
		p.to.Add(Photo, image)
		return err == nil
	case field:
		leaf := p.leaf(string(first), others)
		*p.to = append((*p.to)[:begin], leaf...)
		return leaf != nil
	}
	return true
}

// leaf returns what a reference stands for, or nil.
func (p *parser) leaf(column string, index []byte) []byte {
	_, number, _, _ := Next(index)
	if p.fields == nil || len(number) != 1+8 {
		return nil
	}
	if p.leaves == nil {
		p.leaves = map[string][][]byte{}
	}
	if p.leaves[column] == nil {
		p.leaves[column] = Leaves(p.fields(column))
	}
	if i := binary.NativeEndian.Uint64(number[1:]); i < uint64(len(p.leaves[column])) {
		return p.leaves[column][i]
	}
	return nil
}

// shortest is the size of text or bytes from which on a reference is shorter than a copy.
const shortest = 32

// References finds values that the columns of a row have already.
type References map[string]reference

type reference struct {
	column string
	index  int
}

// Add takes note of the value of a column.
func (r References) Add(column string, v []byte) {
	for i, leaf := range Leaves(v) {
		if len(leaf) >= header+shortest && Tag(leaf[0]) != Numbers {
			r[string(leaf)] = reference{column, i}
		}
	}
}

// AppendTagged appends a value as tagged JSON. known may be nil.
func AppendTagged(to, v []byte, known References) ([]byte, error) {
	w := tagger{text: to, known: known}
	w.value(v, 0)
	return w.text, w.err
}

// tagger writes tagged JSON.
type tagger struct {
	text  []byte
	known References
	err   error
}

func (w *tagger) add(text string) { w.text = append(w.text, text...) }

// value adds the first of some values, and returns the others.
func (w *tagger) value(values []byte, depth int) []byte {
	tag, body, rest, err := Next(values)
	if err != nil || depth > MaxDepth {
		w.err = ErrMalformed
		return nil
	}
	if to, ok := w.known[string(values[:header+len(body)])]; ok {
		w.begin(field)
		w.quote([]byte(to.column))
		w.add("," + strconv.Itoa(to.index) + "]}")
		return rest
	}
	switch tag {
	case Null:
		w.add("null")
	case Number:
		w.numbers(body)
	case Numbers:
		w.add("[")
		w.numbers(body)
		w.add("]")
	case Text:
		if utf8.Valid(body) {
			w.quote(body)
		} else {
			w.base64(Bad, []byte("the text isn't UTF-8: convert it, or store it as bytes"))
		}
	case Bytes, Image, Bad:
		w.base64(tag, body)
	case Photo:
		var image Buffer
		image.Add(Image, body)
		w.begin(Photo)
		w.value(image, depth+1)
		w.add("]}")
	case Named:
		w.value(body, depth+1)
	case JSON:
		var parsed Buffer
		if err := parsed.Parse(body); err != nil {
			w.base64(Bad, []byte(err.Error()))
		} else {
			w.value(parsed, depth+1)
		}
	case Integer:
		_, digits, _, _ := Next(body)
		w.text = append(w.text, digits...)
	case Fixed:
		w.value(body, depth+1)
	case List:
		w.add("[")
		w.items(body, ",", depth)
		w.add("]")
	case Struct:
		if !hasTagKey(body) {
			w.add("{")
			w.items(body, ":,", depth)
			w.add("}")
			break
		}
		tag = Map
		fallthrough
	default:
		w.begin(tag)
		w.items(body, ",", depth)
		w.add("]}")
	}
	return rest
}

// begin adds the start of a tagged value.
func (w *tagger) begin(tag Tag) {
	if tagNames[tag] == "" {
		w.err = ErrMalformed
	}
	w.add(`{"` + tagPrefix + tagNames[tag] + `":[`)
}

// items adds values, with the separators in turn between them. Before a colon stands a key.
func (w *tagger) items(values []byte, separators string, depth int) {
	for i := 0; len(values) > 0; i++ {
		separator := separators[i%len(separators)]
		if separator == ':' {
			var key []byte
			_, key, values, _ = Next(values)
			w.quote(key)
		} else {
			values = w.value(values, depth+1)
		}
		if len(values) > 0 {
			w.text = append(w.text, separator)
		}
	}
}

// hasTagKey reports whether a struct has a key that would be taken for a tag.
func hasTagKey(fields []byte) bool {
	for len(fields) > 0 {
		_, key, rest, _ := Next(fields)
		if bytes.HasPrefix(key, []byte(tagPrefix)) {
			return true
		}
		_, _, fields, _ = Next(rest)
	}
	return false
}

func (w *tagger) base64(tag Tag, data []byte) {
	w.begin(tag)
	w.add(`"`)
	w.text = base64.StdEncoding.AppendEncode(w.text, data)
	w.add(`"]}`)
}

// quote adds a string, with the escapes of Python's json.
func (w *tagger) quote(text []byte) {
	const escaped, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	w.add(`"`)
	for _, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			w.text = append(w.text, c)
		} else if i := strings.IndexByte(escaped, c); i >= 0 {
			w.text = append(w.text, '\\', letters[i])
		} else {
			w.text = fmt.Appendf(w.text, `\u%04x`, c)
		}
	}
	w.add(`"`)
}

// numbers adds the body of a Number or Numbers.
func (w *tagger) numbers(body []byte) {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		w.err = ErrMalformed
		return
	}
	t := batch.Type(body[0])
	size := max(1, t.Size())
	for data := body[1:]; len(data) >= size; data = data[size:] {
		if len(data) < len(body)-1 {
			w.add(",")
		}
		w.number(t, data[:size])
	}
}

func (w *tagger) number(t batch.Type, data []byte) {
	switch {
	case t == Bool:
		w.text = strconv.AppendBool(w.text, data[0] != 0)
	case IsSigned(t):
		w.text = strconv.AppendInt(w.text, int64(Bits(t, data)), 10)
	case IsFloat(t):
		w.float(Float64(t, data))
	default:
		w.text = strconv.AppendUint(w.text, Bits(t, data), 10)
	}
}

// float adds a number that isn't read as an integer.
func (w *tagger) float(f float64) {
	text := strconv.FormatFloat(f, 'g', -1, 64)
	switch {
	case math.IsInf(f, 0):
		text = strings.TrimPrefix(text, "+") + "inity"
	case !strings.ContainsAny(text, ".eN"):
		text += ".0"
	}
	w.add(text)
}
