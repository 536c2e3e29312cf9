package csvscan

import "slices"

// Column is a view of one column in rows that a Scanner has found: every Stride-th field. Its methods parse
// consecutive fields, and stop at the first one that they do not support. Each call must request at least one field.
// Depending on the CPU, the methods may also support quoted fields and \r\n line endings.
type Column struct {
	Text   []byte   // the rows, followed by at least Window bytes of padding
	Starts []uint32 // the result of Scanner.Starts, sliced to begin at the column's first field
	Stride int
}

// canUseSIMD reports whether the SIMD routines can parse the first n fields. They need CPU support, and also padding
// in c.Text, because they read bytes before and after each field.
func (c *Column) canUseSIMD(n int) bool {
	return vector && c.Starts[0] > 32 && int(c.Starts[(n-1)*c.Stride+1])+Window <= len(c.Text)
}

func (c *Column) field(i int) (text *Number, size uint) {
	end, begin := c.Starts[i*c.Stride+1]-1, c.Starts[i*c.Stride]
	return (*Number)(c.Text[begin:]), uint(end - begin)
}

// Ints parses consecutive fields into values, as Number.Int does. It returns the number of fields parsed.
func (c *Column) Ints(values []uint64) (n int) {
	if c.canUseSIMD(len(values)) {
		return intsVector(values, &c.Text[0], &c.Starts[0], c.Stride)
	}
	var ok bool
	for ; n < len(values) && !vector; n++ {
		text, size := c.field(n)
		if values[n], ok = text.Int(size); !ok {
			break
		}
	}
	return n
}

// Floats parses consecutive fields into values, as Number.Float does with the given decimal mark. It returns the
// number of fields parsed.
func (c *Column) Floats(values []uint64, mark byte) (n int) {
	if c.canUseSIMD(len(values)) {
		return floatsVector(values, &c.Text[0], &c.Starts[0], c.Stride, mark)
	}
	var ok bool
	for ; n < len(values) && !vector; n++ {
		text, size := c.field(n)
		if values[n], ok = text.Float(size, mark); !ok {
			break
		}
	}
	return n
}

// AppendStrings unquotes up to n fields, appends them to data, and appends their end offsets to offsets, whose last
// element must be len(data). It returns both slices. It stops at an empty field or when data runs out of capacity,
// and appends nothing if SIMD instructions cannot be used.
func (c *Column) AppendStrings(data []byte, offsets []int32, n int) ([]byte, []int32) {
	if !c.canUseSIMD(n) {
		return data, offsets
	}
	offsets = slices.Grow(offsets, n)
	end := len(offsets) + textsVector(offsets[len(offsets):][:n], &c.Text[0], &c.Starts[0], c.Stride, data)
	offsets = offsets[:end]
	return data[:offsets[end-1]], offsets
}
