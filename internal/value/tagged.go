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

// Shards store arbitrary values as tagged JSON, in which an object such as {"$$decimal":["1.50"]} represents a value
// that JSON has no type for. The object's key names the tag, and its list holds the body. Python's _writing/tagged.py
// writes the same format.

const tagPrefix = "$$"

// fieldRef tags a reference to a value in another column of the same row. Its body is the column name and an index
// into the Leaves of that column's value. It occurs only in tagged JSON.
const fieldRef Tag = 'f'

var tagNames = map[Tag]string{
	Bytes: "bytes", Image: "image", Photo: "photo", Bad: "bad", Pair: "tuple", Map: "dict", Tensor: "tensor", Decimal: "decimal",
	Timestamp: "timestamp", Date: "date", Time: "time", Duration: "duration", fieldRef: "field",
}

// Fields returns the value of column in the current row, or nil if the column does not exist.
type Fields func(column string) []byte

// ParseTagged parses tagged JSON and appends its value. fields resolves references to other columns, and may be nil
// if text contains none. If text is malformed, a Bad value is appended.
func (b *Buffer) ParseTagged(text []byte, fields Fields) {
	begin := len(*b)
	p := parser{out: b, text: text, isTagged: true, fields: fields}
	if err := p.parseDocument(); err != nil {
		*b = (*b)[:begin]
		b.Add(Bad, []byte(err.Error()+", or the value refers to a column that is missing from the file"))
	}
}

// parseTaggedValue parses an object such as {"$$decimal":["1.50"]}, whose prefix `{"$$` has been consumed. It reports
// whether it succeeded.
func (p *parser) parseTaggedValue(depth int) bool {
	name, rest, _ := bytes.Cut(p.text, []byte{'"'})
	p.text = rest
	var tag Tag
	for t, known := range tagNames {
		if known == string(name) {
			tag = t
		}
	}
	begin := len(*p.out)
	if tag == 0 {
		return false
	}
	if !p.consume(':') || !p.consume('[') {
		return false
	}
	if !p.parseItems(tag, ']', depth) || !p.consume('}') {
		return false
	}
	_, first, remaining, err := Next((*p.out)[begin+headerSize:])
	switch tag {
	case Bytes, Image, Bad:
		data, decodeErr := base64.StdEncoding.AppendDecode(nil, first)
		*p.out = (*p.out)[:begin]
		p.out.Add(tag, data)
		return err == nil && decodeErr == nil
	case Photo:
		image := bytes.Clone(first)
		*p.out = (*p.out)[:begin]
		p.out.Add(Photo, image)
		return err == nil
	case fieldRef:
		leaf := p.resolveReference(string(first), remaining)
		*p.out = append((*p.out)[:begin], leaf...)
		return leaf != nil
	}
	return true
}

// resolveReference returns a leaf value from the given column of the current row. index is the position of the leaf,
// as an encoded Number. It returns nil if the reference is invalid.
func (p *parser) resolveReference(column string, index []byte) []byte {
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

// minReferencedSize is the size in bytes at which a reference to a value becomes shorter than a copy of it.
const minReferencedSize = 32

// References indexes the values already stored in a row's columns, so that tagged JSON can refer to them instead of
// repeating them.
type References map[string]reference

type reference struct {
	column string
	index  int
}

// Add indexes the large leaves of v, the value of the given column.
func (r References) Add(column string, v []byte) {
	for i, leaf := range Leaves(v) {
		if len(leaf) >= headerSize+minReferencedSize && Tag(leaf[0]) != Numbers {
			r[string(leaf)] = reference{column, i}
		}
	}
}

// AppendTagged appends v as tagged JSON. Values found in known are written as references. known may be nil.
func AppendTagged(to, v []byte, known References) ([]byte, error) {
	w := taggedEncoder{text: to, references: known}
	w.writeValue(v, 0)
	return w.text, w.err
}

// taggedEncoder writes tagged JSON, in which objects such as {"$$decimal":["1.50"]} represent non-JSON types.
type taggedEncoder struct {
	text       []byte     // the output so far
	references References // values to write as references to other columns
	err        error
}

func (w *taggedEncoder) write(text string) { w.text = append(w.text, text...) }

// writeValue writes the first encoded value in values as JSON, and returns the remaining values.
func (w *taggedEncoder) writeValue(values []byte, depth int) []byte {
	tag, body, rest, err := Next(values)
	if err != nil || depth > MaxDepth {
		w.err = ErrMalformed
		return nil
	}
	if to, ok := w.references[string(values[:headerSize+len(body)])]; ok {
		w.beginTag(fieldRef)
		w.writeQuoted([]byte(to.column))
		w.write("," + strconv.Itoa(to.index) + "]}")
		return rest
	}
	switch tag {
	case Null:
		w.write("null")
	case Number:
		w.writeNumbers(body)
	case Numbers:
		w.write("[")
		w.writeNumbers(body)
		w.write("]")
	case Text:
		if utf8.Valid(body) {
			w.writeQuoted(body)
		} else {
			w.writeBase64(Bad, []byte("the text isn't UTF-8: convert it, or store it as bytes"))
		}
	case Bytes, Image, Bad:
		w.writeBase64(tag, body)
	case Photo:
		var image Buffer
		image.Add(Image, body)
		w.beginTag(Photo)
		w.writeValue(image, depth+1)
		w.write("]}")
	case Named:
		w.writeValue(body, depth+1)
	case JSON:
		var parsed Buffer
		if err := parsed.Parse(body); err != nil {
			w.writeBase64(Bad, []byte(err.Error()))
		} else {
			w.writeValue(parsed, depth+1)
		}
	case Integer:
		_, digits, _, _ := Next(body)
		w.text = append(w.text, digits...)
	case Fixed:
		w.writeValue(body, depth+1)
	case List:
		w.write("[")
		w.writeItems(body, ",", depth)
		w.write("]")
	case Struct:
		if !hasTagKey(body) {
			w.write("{")
			w.writeItems(body, ":,", depth)
			w.write("}")
			break
		}
		tag = Map
		fallthrough
	default:
		w.beginTag(tag)
		w.writeItems(body, ",", depth)
		w.write("]}")
	}
	return rest
}

// beginTag writes the opening of a tagged value, such as `{"$$decimal":[`.
func (w *taggedEncoder) beginTag(tag Tag) {
	if tagNames[tag] == "" {
		w.err = ErrMalformed
	}
	w.write(`{"` + tagPrefix + tagNames[tag] + `":[`)
}

// writeItems writes a sequence of encoded values, cycling through the characters of separators between them. A value
// that precedes a colon is written as an object key.
func (w *taggedEncoder) writeItems(values []byte, separators string, depth int) {
	for i := 0; len(values) > 0; i++ {
		separator := separators[i%len(separators)]
		if separator == ':' {
			var key []byte
			_, key, values, _ = Next(values)
			w.writeQuoted(key)
		} else {
			values = w.writeValue(values, depth+1)
		}
		if len(values) > 0 {
			w.text = append(w.text, separator)
		}
	}
}

// hasTagKey reports whether any field name in an encoded struct starts with tagPrefix, and could therefore be
// mistaken for a type tag.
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

func (w *taggedEncoder) writeBase64(tag Tag, data []byte) {
	w.beginTag(tag)
	w.write(`"`)
	w.text = base64.StdEncoding.AppendEncode(w.text, data)
	w.write(`"]}`)
}

// writeQuoted writes text as a JSON string, using the same escape sequences as Python's json module.
func (w *taggedEncoder) writeQuoted(text []byte) {
	const escaped, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	w.write(`"`)
	for _, c := range text {
		if c >= ' ' && c != '"' && c != '\\' {
			w.text = append(w.text, c)
		} else if i := strings.IndexByte(escaped, c); i >= 0 {
			w.text = append(w.text, '\\', letters[i])
		} else {
			w.text = fmt.Appendf(w.text, `\u%04x`, c)
		}
	}
	w.write(`"`)
}

// writeNumbers writes the elements in body, the payload of a Number or Numbers value, separated by commas.
func (w *taggedEncoder) writeNumbers(body []byte) {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		w.err = ErrMalformed
		return
	}
	t := batch.Type(body[0])
	size := max(1, t.Size())
	for data := body[1:]; len(data) >= size; data = data[size:] {
		if len(data) < len(body)-1 {
			w.write(",")
		}
		w.writeNumber(t, data[:size])
	}
}

func (w *taggedEncoder) writeNumber(t batch.Type, data []byte) {
	switch {
	case t == Bool:
		w.text = strconv.AppendBool(w.text, data[0] != 0)
	case IsSigned(t):
		w.text = strconv.AppendInt(w.text, int64(Bits(t, data)), 10)
	case IsFloat(t):
		w.writeFloat(Float64(t, data))
	default:
		w.text = strconv.AppendUint(w.text, Bits(t, data), 10)
	}
}

// writeFloat writes f, adding ".0" if it would otherwise be parsed as an integer.
func (w *taggedEncoder) writeFloat(f float64) {
	text := strconv.FormatFloat(f, 'g', -1, 64)
	switch {
	case math.IsInf(f, 0):
		text = strings.TrimPrefix(text, "+") + "inity"
	case !strings.ContainsAny(text, ".eN"):
		text += ".0"
	}
	w.write(text)
}
