package json

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// prepareForArray returns an error if there is not enough memory for the numbers of the JSON array at the current
// position. A number takes 8 bytes, which can be four times its text. It also allocates the buffer for a long array,
// because growing it gradually would leave several copies behind.
func (o *Decoder) prepareForArray() error {
	if len(o.text) < format.BlockBytes {
		return nil
	}
	list := o.text[o.pos:]
	list = list[:max(0, valueLength(list))]
	if bytes.IndexByte(list, '"') >= 0 {
		return nil // the array is kept as text
	}
	const checkInterval = format.BlockBytes / 8
	n, before := bytes.Count(list, []byte(","))+1, o.rowNumbers
	o.rowNumbers += n
	if o.rowNumbers/checkInterval == before/checkInterval {
		return nil
	}
	if err := format.CheckRowMemory(8 * int64(o.rowNumbers)); err != nil {
		return fmt.Errorf("cannot read lists of %d numbers in one row: %w", o.rowNumbers, err)
	}
	if bytes.IndexByte(list, '.') >= 0 {
		o.floats = slices.Grow(o.floats[:0], n)
	} else {
		o.ints = slices.Grow(o.ints[:0], n)
	}
	return nil
}

// readNumericArray parses a JSON array of numbers, which may be nested but must be rectangular, into a one-row
// column. It returns false for any other array. The column is valid only until the next call.
func (o *Decoder) readNumericArray() (c batch.Column, ok bool) {
	o.ints = o.ints[:0]
	o.floats = o.floats[:0]
	o.shape = o.shape[:0]
	if !o.readArrayLevel(0) || len(o.shape) > 1 && len(o.ints)+len(o.floats) == 0 {
		return c, false
	}
	c = batch.Values("", o.ints)
	if len(o.floats) > 0 {
		c = batch.Values("", o.floats)
	}
	if o.shape[0] > 0 {
		o.shape[0] = -1
	}
	c.Rows, c.Shape = 1, slices.Clone(o.shape)
	return c, true
}

// readArrayLevel parses a numeric JSON array at the given nesting depth into o.ints or o.floats, and records its
// length in o.shape. It reports whether the array is numeric and rectangular.
func (o *Decoder) readArrayLevel(depth int) bool {
	first := depth == len(o.shape)
	if first {
		if len(o.ints)+len(o.floats) > 0 || depth > 8 {
			return false
		}
		o.shape = append(o.shape, 0)
	}
	n := 0
	err := o.forEachEntry(']', func() error {
		n++
		switch o.peek() {
		case '[':
			if !o.readArrayLevel(depth + 1) {
				return errNotNumber
			}
			return nil
		case '"', '{':
			return errNotNumber
		}
		i, f, whole, err := o.readNumber()
		switch {
		case err != nil:
			return err
		case depth != len(o.shape)-1:
			return errNotNumber
		case whole && len(o.floats) == 0:
			o.ints = append(o.ints, i)
			return nil
		case whole:
			f = float64(i)
		case len(o.floats) == 0:
			for _, i := range o.ints {
				o.floats = append(o.floats, float64(i))
			}
		}
		o.floats = append(o.floats, f)
		return nil
	})
	if first {
		o.shape[depth] = n
	}
	return err == nil && (depth == 0 || o.shape[depth] == n)
}

var errNotNumber = errors.New("the JSON value is not a number")

// appendCompact consumes the next JSON value, and appends it to dst without insignificant white space. depth is the
// current nesting depth.
func (o *Decoder) appendCompact(dst []byte, depth int) (_ []byte, err error) {
	if depth > maxDepth {
		return nil, errTooDeep
	}
	c := o.peek()
	begin := o.pos
	switch c {
	case '{', '[':
		dst = append(dst, c)
		first := true
		err := o.forEachEntry(c+2, func() (err error) { // in ASCII, the closing bracket is the opening one plus 2
			if !first {
				dst = append(dst, ',')
			}
			first = false
			if c == '{' {
				name, err := o.readRawKey()
				if err != nil {
					return err
				}
				if dst, err = o.appendCanonicalString(dst, name); err != nil {
					return err
				}
				dst = append(dst, ':')
			}
			dst, err = o.appendCompact(dst, depth+1)
			return err
		})
		return append(dst, c+2), err
	case '"':
		if _, err := o.readString(); err != nil {
			return nil, err
		}
		return o.appendCanonicalString(dst, o.text[begin+1:o.pos-1])
	case 't', 'f', 'n':
		err = o.expectLiteral(map[byte]string{'t': "true", 'f': "false", 'n': "null"}[c])
	default:
		_, _, _, err = o.readNumber()
	}
	return append(dst, o.text[begin:o.pos]...), err
}
