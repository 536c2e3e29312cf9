package rows

import (
	"errors"
	"math"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// valuePath says where in a row a value is.
type valuePath struct {
	name  string // of the column, and of the fields around the value if nulls are filled
	depth int
	most  int // the length to which a list of numbers is truncated; 0 means none
}

// objects has the kind of object for each value that pickle has no opcode for.
var objects = map[value.Tag]string{
	value.Tensor: "tensor", value.Decimal: "decimal", value.Integer: "integer",
	value.Timestamp: "timestamp", value.Date: "date", value.Time: "time", value.Duration: "duration",
}

// value adds the first value in values to the pickle, and returns the rest. They are in the encoding of
// package value.
func (e *encoder) value(values []byte, at valuePath) (rest []byte, err error) {
	tag, body, rest, err := value.Next(values)
	at.depth++
	if err != nil || at.depth > value.MaxDepth {
		return nil, value.ErrMalformed
	}
	switch tag {
	case value.Null:
		e.null(body, at.name)
	case value.Number:
		err = e.numbers(body, 1)
	case value.Numbers:
		e.op(opMark)
		err = e.numbers(body, at.most)
		e.op(opList)
	case value.Text:
		e.sized(opText, body)
		if !utf8.Valid(body) {
			err = errors.New("the text isn't UTF-8: convert it, or store it as bytes")
		}
	case value.Bytes:
		e.sized(opBytes, body)
	case value.Image, value.Photo:
		err = e.image(body, at.name, tag == value.Photo || isJPEG(body))
	case value.JSON:
		parsed := make(value.Buffer, 0, 2*len(body))
		if err = parsed.Parse(body); err == nil {
			_, err = e.value(parsed, at)
		}
	case value.Bad:
		err = errors.New(string(body))
	case value.Fixed:
		at.most = 0
		_, err = e.value(body, at)
	case value.List:
		if at.most > 0 && !numeric(body, at.depth) {
			at.most = 0
		}
		e.op(opMark)
		err = e.items(body, at)
		e.op(opList)
	case value.Pair:
		e.op(opMark)
		err = e.items(body, at)
		e.op(opTuple)
	case value.Map:
		at.most = 0
		e.op(opMark)
		err = e.items(body, at)
		e.op(opDict)
	case value.Struct:
		err = e.fields(body, at)
	default:
		if objects[tag] == "" {
			return nil, value.ErrMalformed
		}
		at.most = 0
		e.object(objects[tag])
		err = e.items(body, at)
		e.endObject()
	}
	return rest, err
}

// items adds up to at.most values. Lists in them keep their length.
func (e *encoder) items(values []byte, at valuePath) (err error) {
	for n := 0; len(values) > 0 && err == nil && (at.most == 0 || n < at.most); n++ {
		values, err = e.value(values, valuePath{name: at.name, depth: at.depth})
	}
	return err
}

// fields adds a struct.
func (e *encoder) fields(values []byte, at valuePath) error {
	e.op(opMark)
	for len(values) > 0 {
		_, name, rest, err := value.Next(values)
		if err != nil {
			return err
		}
		e.sized(opText, name)
		field := at
		if len(e.cfg.Fill)+len(e.cfg.FillText) > 0 {
			field.name += "." + string(name)
		}
		if values, err = e.value(rest, field); err != nil {
			return err
		}
	}
	e.op(opDict)
	return nil
}

// numbers adds up to most numbers, or all if most is 0.
func (e *encoder) numbers(body []byte, most int) error {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		return value.ErrMalformed
	}
	t, data := batch.Type(body[0]), body[1:]
	size := max(1, t.Size())
	if len(data)%size != 0 {
		return value.ErrMalformed
	}
	if most > 0 && most < len(data)/size {
		data = data[:most*size]
	}
	for ; len(data) > 0; data = data[size:] {
		e.number(t, data)
	}
	return nil
}

// null adds None, or the value that fills the nulls of a column or field.
func (e *encoder) null(body []byte, name string) {
	missing := byte(batch.Int64)
	if len(body) > 0 {
		missing = body[0]
	}
	text, hasText := e.cfg.FillText[name]
	number, hasNumber := e.cfg.Fill[name]
	if !hasText && !hasNumber && len(body) > 0 { // a missing image or struct stays None
		number, hasNumber = e.cfg.Fill["*"]
		if value.Tag(missing) == value.Text || value.Tag(missing) == value.Bytes {
			text, hasText = e.cfg.FillText["*"]
		}
	}
	switch tag, t := value.Tag(missing), batch.Type(missing); {
	case !hasText && !hasNumber:
		e.op(opNone)
	case tag == value.List:
		e.op(opMark, opList)
	case tag == value.Bytes:
		e.sized(opBytes, []byte(text))
	case tag == value.Text || hasText:
		e.text(text)
	case t == value.Bool:
		e.bool(number != 0)
	case t < batch.Float16 && number == math.Trunc(number) && math.Abs(number) < 1<<63:
		e.int(int64(number))
	default:
		e.float(number)
	}
}

// numeric reports whether some values are only numbers, nulls and lists of them.
func numeric(values []byte, depth int) bool {
	for len(values) > 0 {
		tag, body, rest, _ := value.Next(values) // a malformed value has no tag
		list := (tag == value.List || tag == value.Fixed) && depth < value.MaxDepth
		if tag != value.Null && tag != value.Number && tag != value.Numbers && !(list && numeric(body, depth+1)) {
			return false
		}
		values = rest
	}
	return true
}
