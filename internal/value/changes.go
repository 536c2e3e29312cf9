package value

import (
	"math"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// Changes holds the read options that modify encoded values. See the fields with the same names in shards.Options.
type Changes struct {
	Fill      map[string]float64
	FillText  map[string]string
	MaxLength int
	Spared    []string // the dotted paths of the lists that MaxLength does not apply to
}

// Any reports whether any option is set.
func (c Changes) Any() bool { return len(c.Fill)+len(c.FillText)+c.MaxLength > 0 }

// Apply appends v, a value of the given column, to the buffer, filling its nulls and truncating its numeric lists. A
// malformed value is copied unchanged.
func (c Changes) Apply(to *Buffer, v []byte, column string) { c.apply(to, v, column, 0) }

// apply implements Apply recursively. name is the dotted path of v, such as "meta.score", and depth is its nesting
// depth.
func (c Changes) apply(dst *Buffer, v []byte, name string, depth int) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	if slices.Contains(c.Spared, name) {
		c.MaxLength = 0
	}
	var parsed Buffer
	switch {
	case depth >= MaxDepth:
		*dst = append(*dst, v...)
	case tag == Null && c.appendFill(dst, body, name):
	case tag == JSON && parsed.Parse(body) == nil:
		c.apply(dst, parsed, name, depth+1)
	case tag == Numbers && len(body) > 0 && c.MaxLength > 0:
		size := max(1, batch.Type(body[0]).Size())
		dst.Add(Numbers, body[:1+size*min(c.MaxLength, (len(body)-1)/size)])
	case tag == Struct:
		defer dst.End(dst.Begin(Struct))
		for len(body) > 0 {
			var key, field []byte
			_, key, body, _ = Next(body)
			field, body = Split(body)
			dst.Add(Text, key)
			c.apply(dst, field, name+"."+string(key), depth+1)
		}
	case tag == List || tag == Fixed || tag == Pair || tag == Map:
		defer dst.End(dst.Begin(tag))
		maxItems := math.MaxInt
		if tag == List && c.MaxLength > 0 && IsNumeric(body, depth) {
			maxItems = c.MaxLength
		}
		c.MaxLength = 0 // inner lists are not truncated
		for n := 0; len(body) > 0 && n < maxItems; n++ {
			var item []byte
			item, body = Split(body)
			c.apply(dst, item, name, depth+1)
		}
	default:
		*dst = append(*dst, v...)
	}
}

// VisitLists calls visit for each list that Changes.MaxLength can truncate in v, a value of the given column. It passes
// the list's dotted path, the type of its numbers and its length.
func VisitLists(v []byte, column string, visit func(path string, items batch.Type, length int)) {
	visitLists(v, column, 0, visit)
}

func visitLists(v []byte, path string, depth int, visit func(string, batch.Type, int)) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	var parsed Buffer
	switch {
	case depth >= MaxDepth:
	case tag == JSON && parsed.Parse(body) == nil:
		visitLists(parsed, path, depth+1, visit)
	case tag == Numbers && len(body) > 0:
		items := batch.Type(body[0])
		visit(path, items, (len(body)-1)/max(1, items.Size()))
	case tag == Struct:
		for len(body) > 0 {
			var key, field []byte
			_, key, body, _ = Next(body)
			field, body = Split(body)
			visitLists(field, path+"."+string(key), depth+1, visit)
		}
	case tag == List && IsNumeric(body, depth):
		items, length := Bool, 0
		for ; len(body) > 0; length++ {
			var item []byte
			if tag, item, body, _ = Next(body); (tag == Number || tag == Numbers) && len(item) > 0 {
				items = max(items, batch.Type(item[0])) // the float types come last
			}
		}
		visit(path, items, length)
	}
}

// appendFill appends the fill value that replaces a null in the named field, and reports whether a fill value
// applies. body is the payload of the encoded null, which holds the type of the missing value, if known.
func (c Changes) appendFill(dst *Buffer, body []byte, name string) bool {
	missing := byte(batch.Int64)
	if len(body) > 0 {
		missing = body[0]
	}
	tag, t := Tag(missing), batch.Type(missing)
	text, hasText := c.FillText[name]
	number, hasNumber := c.Fill[name]
	if !hasText && !hasNumber && len(body) > 0 { // a missing image or struct stays null
		number, hasNumber = c.Fill["*"]
		if tag == Text || tag == Bytes {
			text, hasText = c.FillText["*"]
		}
	}
	isInteger := number == math.Trunc(number) && math.Abs(number) < 1<<63
	switch {
	case !hasText && !hasNumber:
		return false
	case tag == List:
		dst.Add(List, nil)
	case tag == Bytes:
		dst.Add(Bytes, []byte(text))
	case tag == Text || hasText:
		dst.Text(text)
	case t == Bool:
		dst.Bool(number != 0)
	case t <= batch.Float64 && CanRepresent(t, number):
		dst.Typed(Number, t, EncodeNumber(t, number))
	case t < batch.Float16 && isInteger:
		dst.Int(int64(number))
	default:
		dst.Float(number)
	}
	return true
}

// IsNumeric reports whether values contains only numbers and nulls, possibly in nested lists. depth is the current
// nesting depth.
func IsNumeric(values []byte, depth int) bool {
	for len(values) > 0 {
		tag, body, rest, _ := Next(values) // a malformed value has no tag
		switch tag {
		case Null, Number, Numbers:
		case List, Fixed:
			if depth >= MaxDepth || !IsNumeric(body, depth+1) {
				return false
			}
		default:
			return false
		}
		values = rest
	}
	return true
}
