package rows

import (
	"errors"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/platform/memory"
	"github.com/shardfeed/shardfeed/internal/value"
)

// valuePath records the column and the nesting depth of the value being encoded.
type valuePath struct {
	column string
	depth  int
}

// objectKinds maps each value type that has no pickle opcode to the name under which Python reconstructs it.
var objectKinds = map[value.Tag]string{
	value.Tensor: "tensor", value.Decimal: "decimal", value.Integer: "integer",
	value.Timestamp: "timestamp", value.Date: "date", value.Time: "time", value.Duration: "duration",
}

// writeValue pickles the first value in values, and returns the remaining bytes. values must use the binary encoding
// of package value.
func (e *encoder) writeValue(values []byte, path valuePath) (rest []byte, err error) {
	tag, body, rest, err := value.Next(values)
	path.depth++
	if err != nil || path.depth > value.MaxDepth {
		return nil, value.ErrMalformed
	}
	if e.pickle, err = memory.Grow(e.pickle, maxScalarBytes); err != nil {
		return nil, err
	}
	switch tag {
	case value.Null:
		e.writeOp(opNone)
	case value.Number:
		err = e.writeNumbers(body)
	case value.Numbers:
		e.writeOp(opMark)
		err = e.writeNumbers(body)
		e.writeOp(opList)
	case value.Text:
		err = e.writeLarge(opText, body)
		if !utf8.Valid(body) {
			err = errors.New("the string is not valid UTF-8; convert it to UTF-8, or store it as bytes")
		}
	case value.Bytes:
		err = e.writeLarge(opBytes, body)
	case value.Image, value.Photo:
		err = e.writeImage(body, path.column, tag == value.Photo || isJPEG(body))
	case value.JSON:
		var parsed value.Buffer
		if parsed, err = memory.Grow(parsed, value.ParseCapacity(body)); err != nil {
			return nil, err
		}
		if err = parsed.Parse(body); err == nil {
			_, err = e.writeValue(parsed, path)
		}
	case value.Bad:
		err = errors.New(string(body))
	case value.Fixed, value.Named:
		_, err = e.writeValue(body, path)
	case value.List:
		e.writeOp(opMark)
		err = e.writeValues(body, path)
		e.writeOp(opList)
	case value.Pair:
		e.writeOp(opMark)
		err = e.writeValues(body, path)
		e.writeOp(opTuple)
	case value.Map:
		e.writeOp(opMark)
		err = e.writeValues(body, path)
		e.writeOp(opDict)
	case value.Struct:
		err = e.writeStruct(body, path)
	default:
		if objectKinds[tag] == "" {
			return nil, value.ErrMalformed
		}
		e.beginObject(objectKinds[tag])
		err = e.writeValues(body, path)
		e.endObject()
	}
	return rest, err
}

func (e *encoder) writeValues(values []byte, path valuePath) (err error) {
	for len(values) > 0 && err == nil {
		values, err = e.writeValue(values, path)
	}
	return err
}

// writeStruct pickles a struct as a Python dict. values contains alternating field names and field values.
func (e *encoder) writeStruct(values []byte, path valuePath) error {
	e.writeOp(opMark)
	for len(values) > 0 {
		_, name, rest, err := value.Next(values)
		if err != nil {
			return err
		}
		e.writeSized(opText, name)
		if values, err = e.writeValue(rest, path); err != nil {
			return err
		}
	}
	e.writeOp(opDict)
	return nil
}

// writeNumbers pickles each number in body, which consists of a batch.Type byte followed by the packed values.
func (e *encoder) writeNumbers(body []byte) (err error) {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		return value.ErrMalformed
	}
	t, data := batch.Type(body[0]), body[1:]
	size := max(1, t.Size())
	if len(data)%size != 0 {
		return value.ErrMalformed
	}
	for ; len(data) > 0; data = data[size:] {
		if e.pickle, err = memory.Grow(e.pickle, maxScalarBytes); err != nil {
			return err
		}
		e.writeNumber(t, data)
	}
	return nil
}

// maxScalarBytes is more than a pickled number takes.
const maxScalarBytes = 32

// writeLarge is like writeSized, but returns an error if there is not enough memory for data.
func (e *encoder) writeLarge(op byte, data []byte) (err error) {
	if e.pickle, err = memory.Grow(e.pickle, len(data)+maxScalarBytes); err == nil {
		e.writeSized(op, data)
	}
	return err
}
