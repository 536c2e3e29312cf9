package value

import (
	"math"

	"github.com/shardfeed/shardfeed/batch"
)

// Changes are the reading options that change whole values: see shards.Options.
type Changes struct {
	Fill      map[string]float64
	FillText  map[string]string
	MaxLength int
}

// Any reports whether some value may change.
func (c Changes) Any() bool { return len(c.Fill)+len(c.FillText)+c.MaxLength > 0 }

// Apply adds the value v of a column, with its nulls filled and its lists of numbers truncated.
// A malformed value stays as it is.
func (c Changes) Apply(to *Buffer, v []byte, column string) { c.apply(to, v, column, 0) }

// apply is Apply for a value that has this name in batches.
func (c Changes) apply(to *Buffer, v []byte, name string, depth int) {
	tag, body, _, _ := Next(v) // a malformed value has no tag
	var parsed Buffer
	switch {
	case depth >= MaxDepth:
		*to = append(*to, v...)
	case tag == Null && c.fill(to, body, name):
	case tag == JSON && parsed.Parse(body) == nil:
		c.apply(to, parsed, name, depth+1)
	case tag == Numbers && len(body) > 0 && c.MaxLength > 0:
		size := max(1, batch.Type(body[0]).Size())
		to.Add(Numbers, body[:1+size*min(c.MaxLength, (len(body)-1)/size)])
	case tag == Struct:
		defer to.End(to.Begin(Struct))
		for len(body) > 0 {
			var key, field []byte
			_, key, body, _ = Next(body)
			field, body = Split(body)
			to.Add(Text, key)
			c.apply(to, field, name+"."+string(key), depth+1)
		}
	case tag == List || tag == Fixed || tag == Pair || tag == Map:
		defer to.End(to.Begin(tag))
		most := math.MaxInt
		if tag == List && c.MaxLength > 0 && IsNumeric(body, depth) {
			most = c.MaxLength
		}
		c.MaxLength = 0 // lists in lists keep their length
		for n := 0; len(body) > 0 && n < most; n++ {
			var item []byte
			item, body = Split(body)
			c.apply(to, item, name, depth+1)
		}
	default:
		*to = append(*to, v...)
	}
}

// fill adds what replaces a null with this body, and reports whether there is anything.
func (c Changes) fill(to *Buffer, body []byte, name string) bool {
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
		to.Add(List, nil)
	case tag == Bytes:
		to.Add(Bytes, []byte(text))
	case tag == Text || hasText:
		to.Text(text)
	case t == Bool:
		to.Bool(number != 0)
	case t <= batch.Float64 && Holds(t, number):
		to.Typed(Number, t, Of(t, number))
	case t < batch.Float16 && isInteger:
		to.Int(int64(number))
	default:
		to.Float(number)
	}
	return true
}

// IsNumeric reports whether some values are only numbers, nulls and lists of them. They lie in depth others.
func IsNumeric(values []byte, depth int) bool {
	for len(values) > 0 {
		tag, body, rest, _ := Next(values) // a malformed value has no tag
		isList := (tag == List || tag == Fixed) && depth < MaxDepth
		if tag != Null && tag != Number && tag != Numbers && !(isList && IsNumeric(body, depth+1)) {
			return false
		}
		values = rest
	}
	return true
}
