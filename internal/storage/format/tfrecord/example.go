package tfrecord

import (
	"encoding/binary"
	"errors"
	"math"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// feature is a decoded tf.train.Feature message, which holds a list of integers, floats or byte strings.
type feature struct {
	ints   []int64
	floats []float32
	bytes  [][]byte
}

var errExample = errors.New("the record is not a tf.train.Example")

// eachField calls do for each field of a protocol buffer message. For a varint field, number is the value and data is
// nil. For other fields, data contains the raw bytes.
func eachField(message []byte, do func(field, number uint64, data []byte) error) error {
	for len(message) > 0 {
		tag, n := protowire.ConsumeVarint(message)
		if n < 0 {
			return errExample
		}
		message = message[n:]
		var number uint64
		var data []byte
		switch wireType := protowire.Type(tag & 7); wireType {
		case protowire.VarintType:
			number, n = protowire.ConsumeVarint(message)
		case protowire.BytesType:
			data, n = protowire.ConsumeBytes(message)
		case protowire.Fixed32Type, protowire.Fixed64Type:
			n = protowire.ConsumeFieldValue(protowire.Number(tag>>3), wireType, message)
			data = message[:max(n, 0)]
		default:
			return errExample
		}
		if n < 0 {
			return errExample
		}
		message = message[n:]
		if err := do(tag>>3, number, data); err != nil {
			return err
		}
	}
	return nil
}

// eachFeature calls do for each feature of a serialized Example or SequenceExample. For a feature list, sequence is
// true and steps has one element per step. Otherwise steps has exactly one element.
func eachFeature(example []byte, do func(name string, steps []feature, sequence bool) error) error {
	return eachField(example, func(field, _ uint64, features []byte) error {
		return eachField(features, func(_, _ uint64, entry []byte) error {
			var name string
			steps := make([]feature, 1)
			err := eachField(entry, func(part, _ uint64, text []byte) (err error) {
				switch {
				case part == 1:
					name = string(text)
				case field == 1:
					steps[0], err = parseFeature(text)
				case field == 2:
					steps = steps[:0]
					err = eachField(text, func(_, _ uint64, text []byte) error {
						f, err := parseFeature(text)
						steps = append(steps, f)
						return err
					})
				}
				return err
			})
			if err == nil && (name == "" || !utf8.ValidString(name)) {
				err = errExample
			}
			if err != nil {
				return err
			}
			return do(name, steps, field == 2)
		})
	})
}

func parseFeature(text []byte) (f feature, err error) {
	err = eachField(text, func(kind, _ uint64, list []byte) error {
		return eachField(list, func(_, number uint64, text []byte) error {
			switch {
			case kind == 3 && text == nil:
				f.ints = append(f.ints, int64(number))
			case text == nil:
				return errExample
			case kind == 1:
				f.bytes = append(f.bytes, text)
			case kind == 2 && len(text)%4 == 0:
				for ; len(text) > 0; text = text[4:] {
					f.floats = append(f.floats, math.Float32frombits(binary.LittleEndian.Uint32(text)))
				}
			case kind == 3:
				for len(text) > 0 {
					number, n := binary.Uvarint(text)
					if n <= 0 {
						return errExample
					}
					f.ints, text = append(f.ints, int64(number)), text[n:]
				}
			default:
				return errExample
			}
			return nil
		})
	})
	return f, err
}

func (f feature) len() int { return len(f.ints) + len(f.floats) + len(f.bytes) }

// list returns f's values as a list for format.Rows.Set: a batch.Column for numbers, or JSON for byte strings.
func (f feature) list() (any, error) {
	var c batch.Column
	switch {
	case f.len() > max(len(f.ints), len(f.floats), len(f.bytes)):
		return nil, errExample // the feature mixes value types
	case len(f.bytes) > 0:
		text, err := format.AppendJSON(nil, f.values())
		return format.JSON(text), err
	case len(f.floats) > 0:
		c = batch.Values("", f.floats)
	default:
		c = batch.Values("", f.ints)
	}
	c.Rows, c.Shape = 1, []int{max(-1, -f.len())} // -1, or 0 for an empty list; see format.Merge
	return c, nil
}

// sequenceValue converts a SequenceExample feature list to a value for format.Rows.Set, with one list item per step.
// The items are themselves lists unless every step has exactly one value.
func sequenceValue(steps []feature) (any, error) {
	var all feature
	var nested []any
	n := -1
	for i, f := range steps {
		all.ints = append(all.ints, f.ints...)
		all.floats = append(all.floats, f.floats...)
		all.bytes = append(all.bytes, f.bytes...)
		if i == 0 {
			n = f.len()
		} else if f.len() != n {
			n = 0
		}
		nested = append(nested, f.values())
	}
	value, err := all.list()
	if err != nil || n == 1 || len(steps) == 0 {
		return value, err
	}
	if c, ok := value.(batch.Column); ok && n > 1 {
		c.Shape = []int{-1, n}
		return c, nil
	}
	text, err := format.AppendJSON(nil, nested)
	return format.JSON(text), err
}

// values returns f's values in a form suitable for JSON encoding. Byte strings that are not valid UTF-8 will be
// encoded as base64.
func (f feature) values() []any {
	all := []any{}
	for _, v := range f.ints {
		all = append(all, v)
	}
	for _, v := range f.floats {
		all = append(all, v)
	}
	for _, v := range f.bytes {
		if utf8.Valid(v) {
			all = append(all, string(v))
		} else {
			all = append(all, v)
		}
	}
	return all
}
