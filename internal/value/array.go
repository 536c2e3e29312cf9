package value

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

var errNotArray = errors.New("cannot convert the value to an array: expected only numbers, in lists of equal length")

// Array converts v, a tensor or nested lists of numbers, to a column with one row. Booleans become uint8, and numbers
// of mixed types become float64.
func Array(v []byte) (batch.Column, error) {
	a := arrayBuilder{Column: batch.Column{Rows: 1}}
	if _, err := a.add(v, 0); err != nil {
		return a.Column, err
	}
	if a.Type == 0 || len(a.Data) != a.RowBytes() {
		return a.Column, errNotArray
	}
	return a.Column, nil
}

// TensorOf converts the Tensor v to a column with one row. Unlike with Array, booleans keep the type Bool.
func TensorOf(v []byte) (batch.Column, error) {
	c, err := Array(v)
	if _, name, _, _ := Next(v[headerSize:]); string(name) == "bool" {
		c.Type = Bool
	}
	return c, err
}

type arrayBuilder struct{ batch.Column }

// add appends the numbers of the first encoded value in values to the array, and returns the remaining values. depth
// is the number of lists that enclose the value.
func (a *arrayBuilder) add(values []byte, depth int) ([]byte, error) {
	tag, body, rest, err := Next(values)
	for tag == Fixed {
		tag, body, _, err = Next(body)
	}
	if err != nil || depth > MaxDepth {
		return nil, ErrMalformed
	}
	if (tag == List || tag == Numbers) && depth == len(a.Shape) {
		if len(a.Data) > 0 { // earlier items at this depth were numbers, not lists
			return nil, errNotArray
		}
		a.Shape = append(a.Shape, -1)
	}
	n := 0
	switch {
	case tag == Tensor && depth == 0:
		return rest, a.parseTensor(body)
	case tag == JSON:
		var parsed Buffer
		if err = parsed.Parse(body); err == nil {
			_, err = a.add(parsed, depth)
		}
		return rest, err
	case tag == Number && depth == len(a.Shape):
		_, err = a.addNumbers(body)
		return rest, err
	case tag == Numbers:
		n, err = a.addNumbers(body)
	case tag == List:
		for ; len(body) > 0 && err == nil; n++ {
			body, err = a.add(body, depth+1)
		}
	default:
		return nil, errNotArray
	}
	if err == nil && a.Shape[depth] >= 0 && a.Shape[depth] != n {
		err = errNotArray
	}
	a.Shape[depth] = n
	return rest, err
}

// addNumbers appends the elements in body, the payload of a Number or Numbers value, and returns their count. If
// their type differs from the array's, all elements are converted to float64.
func (a *arrayBuilder) addNumbers(body []byte) (int, error) {
	if len(body) == 0 || batch.Type(body[0]) > batch.Float64 {
		return 0, ErrMalformed
	}
	t, data := batch.Type(body[0]), body[1:]
	if t == Bool {
		t = batch.Uint8
	}
	n := len(data) / t.Size()
	if a.Type != 0 && a.Type != t {
		if a.Type == batch.Float16 || t == batch.Float16 {
			return 0, errNotArray
		}
		a.Data, data, t = asFloat64(a.Type, a.Data), asFloat64(t, data), batch.Float64
	}
	a.Type, a.Data = t, append(a.Data, data...)
	return n, nil
}

func asFloat64(t batch.Type, data []byte) []byte {
	if t == batch.Float64 {
		return data
	}
	aligned := batch.Column{Field: batch.Field{Type: t}, Data: slices.Clone(data)}
	return batch.Values("", batch.Append[float64](nil, aligned)).Data
}

// parseTensor sets the array's element type, data and shape from the body of an encoded Tensor.
func (a *arrayBuilder) parseTensor(body []byte) error {
	_, name, body, _ := Next(body)
	_, a.Data, body, _ = Next(body)
	for len(body) > 0 {
		var n []byte
		_, n, body, _ = Next(body)
		if len(n) != 1+8 {
			return ErrMalformed
		}
		a.Shape = append(a.Shape, int(binary.NativeEndian.Uint64(n[1:])))
	}
	a.Type = batch.Uint8
	if string(name) == "bool" {
		return nil
	}
	return a.Type.UnmarshalText(name)
}
