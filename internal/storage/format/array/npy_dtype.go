package array

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/rows/timeunit"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

var errNPYHeader = errors.New("the .npy header is malformed; save the array again")

// literalParser parses a Python literal. Its value is the text that has not been consumed yet.
type literalParser string

var literalToken = lazy.Regexp(`^(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\w+)`)

// parseValue consumes and returns the next Python value. Tuples and lists become []any, and so do dicts, with
// alternating keys and values. Integers become int, and everything else becomes string. depth is the current nesting
// depth.
func (l *literalParser) parseValue(depth int) (any, error) {
	if *l == "" || depth > 64 {
		return nil, errNPYHeader
	}
	if i := strings.IndexByte("([{", (*l)[0]); i >= 0 {
		items := []any{}
		for *l = (*l)[1:]; ; {
			*l = literalParser(strings.TrimLeft(string(*l), " ,:"))
			if *l != "" && (*l)[0] == ")]}"[i] {
				*l = (*l)[1:]
				return items, nil
			}
			item, err := l.parseValue(depth + 1)
			if err != nil {
				return nil, err
			}
			items = append(items, item)
		}
	}
	word := literalToken().FindString(string(*l))
	*l = (*l)[len(word):]
	if word == "" {
		return nil, errNPYHeader
	}
	if word[0] == '\'' || word[0] == '"' {
		return word[1 : len(word)-1], nil
	}
	if n, err := strconv.Atoi(strings.TrimSuffix(word, "L")); err == nil { // Python 2 adds the L
		return n, nil
	}
	return word, nil
}

// parseShape converts a parsed Python tuple of integers to an array shape.
func parseShape(tuple any) (shape []int, err error) {
	items, ok := tuple.([]any)
	for _, item := range items {
		n, is := item.(int)
		shape, ok = append(shape, n), ok && is
	}
	if !ok || len(shape) > 64 {
		return nil, errNPYHeader
	}
	return shape, nil
}

// cappedByteSize returns size multiplied by all dimensions of shape. The result is capped at format.MaxBlockBytes+1,
// so it cannot overflow.
func cappedByteSize(size int, shape []int) int {
	for _, n := range shape {
		size = min(size*min(n, format.MaxBlockBytes+1), format.MaxBlockBytes+1)
	}
	return size
}

// dtype is a parsed NumPy data type. An unstructured dtype has a single unnamed field.
type dtype struct {
	size   int // the size of one array element in bytes
	fields []npyField
}

// npyField is one field of a NumPy dtype. Nested fields have dotted names, such as "a.b".
type npyField struct {
	name          string
	code          byte       // NumPy's dtype.kind, such as 'f'
	typ           batch.Type // the numeric type, or 0 if the field is not numeric
	unit          time.Duration
	needsByteSwap bool
	size          int   // the size of one value in bytes
	shape         []int // the field's subarray shape; empty for a scalar
	offset        int   // the byte offset within an array element
}

var (
	npyCode  = lazy.Regexp(`^([<>|=]?)([a-zA-Z])([0-9]{0,9})(?:\[([0-9]{0,4})(\w+)\])?$`)
	npyTypes = map[string]batch.Type{
		"b1": batch.Uint8, "i1": batch.Int8, "i2": batch.Int16, "i4": batch.Int32, "i8": batch.Int64, "u1": batch.Uint8, "u2": batch.Uint16,
		"u4": batch.Uint32, "u8": batch.Uint64, "f2": batch.Float16, "f4": batch.Float32, "f8": batch.Float64, "M8": batch.Int64, "m8": batch.Int64,
		"c8": batch.Float32, "c16": batch.Float64,
	}
)

// addField appends the fields that a NumPy type descriptor defines. descr is either a type string such as "<f4", or a
// list of (name, descr) or (name, descr, shape) tuples.
func (d *dtype) addField(name string, descr any, shape []int) error {
	if code, ok := descr.(string); ok {
		return d.addSimpleField(name, code, shape)
	}
	list, _ := descr.([]any)
	begin, first := d.size, len(d.fields)
	for _, item := range list {
		parts, _ := item.([]any)
		if len(parts) < 2 {
			return errNPYHeader
		}
		if titled, _ := parts[0].([]any); len(titled) == 2 {
			parts[0] = titled[1]
		}
		fieldName, _ := parts[0].(string)
		inner, err := parseShape(append(parts, []any{})[2])
		if err != nil {
			return err
		}
		before := len(d.fields)
		if err := d.addField(joinWithDot(name, fieldName), parts[1], inner); err != nil {
			return err
		}
		if fieldName == "" { // padding
			d.fields = d.fields[:before]
		}
	}
	if len(shape) > 0 { // a nested array of records is kept as raw bytes
		size := d.size - begin
		d.size, d.fields = begin, d.fields[:first]
		return d.addSimpleField(name, "|V"+strconv.Itoa(size), shape)
	}
	return nil
}

func (d *dtype) addSimpleField(name, code string, shape []int) error {
	m := npyCode().FindStringSubmatch(code)
	if m == nil {
		return errNPYHeader
	}
	f := npyField{name: name, code: m[2][0], typ: npyTypes[m[2]+m[3]], needsByteSwap: m[1] == ">", shape: shape, offset: d.size}
	f.size, _ = strconv.Atoi(m[3])
	if f.code == 'U' {
		f.size *= 4
	}
	if m[4] == "" { // ignore multiples such as 7s, which may not divide other units evenly
		f.unit = timeunit.Parse(m[5])
	}
	switch {
	case f.code == 'c' && f.typ != 0:
		f.size, f.shape = f.size/2, append(shape, 2)
	case f.code == 'V':
		f.shape = append(shape, f.size)
		f.typ, f.size = batch.Uint8, 1
	}
	d.fields, d.size = append(d.fields, f), min(d.size+cappedByteSize(f.size, f.shape), format.MaxBlockBytes+1)
	return nil
}

// isPickled reports whether the dtype contains Python objects, in which case NumPy stores the array as a pickle.
func (d dtype) isPickled() bool {
	return slices.ContainsFunc(d.fields, func(f npyField) bool { return f.code == 'O' })
}

// isPlainNumber reports whether each array element is a single number.
func (d dtype) isPlainNumber() bool {
	return len(d.fields) == 1 && d.fields[0].name == "" && d.fields[0].typ != 0 && len(d.fields[0].shape) == 0
}

// joinWithDot returns "a.b". It omits the dot if either name is empty.
func joinWithDot(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "." + b
}
