package rows

import (
	"errors"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/value"
)

// valuePath records the column and the nesting depth of the value being encoded.
type valuePath struct {
	name  string
	depth int
}

// objectKinds maps each value type that has no pickle opcode to the name under which Python reconstructs it.
var objects = map[value.Tag]string{
	value.Tensor: "tensor", value.Decimal: "decimal", value.Integer: "integer",
	value.Timestamp: "timestamp", value.Date: "date", value.Time: "time", value.Duration: "duration",
}

// writeValue pickles the first value in values, and returns the remaining bytes. values must use the binary encoding
// of package value.
func (e *encoder) value(values []byte, at valuePath) (rest []byte, err error) {
	tag, body, rest, err := value.Next(values)
	at.depth++
	if err != nil || at.depth > value.MaxDepth {
		return nil, value.ErrMalformed
	}
	switch tag {
	case value.Null:
		e.op(opNone)
	case value.Number:
		err = e.numbers(body)
	case value.Numbers:
		e.op(opMark)
		err = e.numbers(body)
		e.op(opList)
	case value.Text:
		e.sized(opText, body)
		if !utf8.Valid(body) {
			err = errors.New("the string is not valid UTF-8; convert it to UTF-8, or store it as bytes")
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
	case value.Fixed, value.Named:
		_, err = e.value(body, at)
	case value.List:
		e.op(opMark)
		err = e.items(body, at)
		e.op(opList)
	case value.Pair:
		e.op(opMark)
		err = e.items(body, at)
		e.op(opTuple)
	case value.Map:
		e.op(opMark)
		err = e.items(body, at)
		e.op(opDict)
	case value.Struct:
		err = e.fields(body, at)
	default:
		if objects[tag] == "" {
			return nil, value.ErrMalformed
		}
		e.object(objects[tag])
		err = e.items(body, at)
		e.endObject()
	}
	return rest, err
}

func (e *encoder) items(values []byte, at valuePath) (err error) {
	for len(values) > 0 && err == nil {
		values, err = e.value(values, at)
	}
	return err
}

// writeStruct pickles a struct as a Python dict. values contains alternating field names and field values.
func (e *encoder) fields(values []byte, at valuePath) error {
	e.op(opMark)
	for len(values) > 0 {
		_, name, rest, err := value.Next(values)
		if err != nil {
			return err
		}
		e.sized(opText, name)
		if values, err = e.value(rest, at); err != nil {
			return err
		}
	}
	e.op(opDict)
	return nil
}

// writeNumbers pickles each number in body, which consists of a batch.Type byte followed by the packed values.
func (e *encoder) numbers(body []byte) error {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		return value.ErrMalformed
	}
	t, data := batch.Type(body[0]), body[1:]
	size := max(1, t.Size())
	if len(data)%size != 0 {
		return value.ErrMalformed
	}
	for ; len(data) > 0; data = data[size:] {
		e.number(t, data)
	}
	return nil
}
